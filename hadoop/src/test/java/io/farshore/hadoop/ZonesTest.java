package io.farshore.hadoop;

import static io.farshore.hadoop.Deployment.configuration;
import static io.farshore.hadoop.Deployment.fresh;
import static io.farshore.hadoop.Deployment.read;
import static io.farshore.hadoop.Deployment.shell;
import static io.farshore.hadoop.Deployment.write;
import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.AclStatus;
import org.apache.hadoop.mapreduce.TaskAttemptContext;
import org.apache.hadoop.mapreduce.TaskAttemptID;
import org.apache.hadoop.mapreduce.lib.output.FileOutputCommitter;
import org.apache.hadoop.mapreduce.task.TaskAttemptContextImpl;
import org.junit.Test;

/** A volume with two zones. A directory that spreads sends names which differ by one in their last digit to different zones. */
public class ZonesTest {
  private static Path spreading() throws Exception {
    Path directory = fresh();
    shell("farshore zone pin demo:" + directory + " --spread");
    return directory;
  }

  @Test
  public void bothCommittersFillATableWhosePartitionsAreSpread() throws Exception {
    String[] names = {"day=0/part", "day=1/part", "part"};
    for (int algorithm = 1; algorithm <= 2; algorithm++) {
      Configuration conf = configuration();
      conf.setInt(FileOutputCommitter.FILEOUTPUTCOMMITTER_ALGORITHM_VERSION, algorithm);
      FileSystem fs = FileSystem.get(Deployment.VOLUME, conf);
      Path table = spreading();
      shell("farshore zone pin demo:" + table + "/_temporary --to 1");
      TaskAttemptContext task = new TaskAttemptContextImpl(conf, TaskAttemptID.forName("attempt_1_0001_m_000000_0"));
      FileOutputCommitter committer = new FileOutputCommitter(fs.makeQualified(table), task);
      committer.setupJob(task);
      for (String name : names) {
        write(fs, new Path(committer.getWorkPath(), name), name);
      }
      committer.commitTask(task);
      committer.commitJob(task);

      assertEquals("_SUCCESS\nday=0\nday=1\npart", shell("farshore ls demo:" + table));
      for (String name : names) {
        assertEquals(name, read(fs, new Path(table, name)));
      }
    }
  }

  @Test
  public void onlyAJobsOutputIsCopiedBetweenDirectoriesThatMustStayInTheirZones() throws Exception {
    FileSystem fs = FileSystem.get(Deployment.VOLUME, configuration());
    Path top = spreading();
    for (String name : new String[] {"0/_temporary", "1"}) {
      // These make the directory too large to move.
      for (int file = 0; file < 128; file++) {
        Path ballast = new Path(top, name + "/" + file);
        write(fs, ballast, "");
        fs.setXAttr(ballast, "user.a", new byte[65536]);
      }
    }
    write(fs, new Path(top, "0/_temporary/day/part"), "more");
    assertTrue(fs.rename(new Path(top, "0/_temporary/day"), new Path(top, "1/day")));
    assertEquals("more", read(fs, new Path(top, "1/day/part")));
    Path staged = new Path(top, "0/_temporary/part");
    Path done = new Path(top, "1/part");
    write(fs, staged, "rows");
    fs.setXAttr(staged, "user.rows", new byte[] {1});
    fs.modifyAclEntries(staged, AclEntry.parseAclSpec("user:daemon:rw-", true));
    AclStatus acl = fs.getAclStatus(staged);
    assertTrue(fs.rename(staged, done));
    assertEquals("rows", read(fs, done));
    assertArrayEquals(new byte[] {1}, fs.getXAttr(done, "user.rows"));
    assertEquals(acl, fs.getAclStatus(done));
    assertTrue(fs.rename(done, staged));
    Path day = new Path(top, "1/day");
    Path back = new Path(top, "0/_temporary/day");
    assertTrue(assertThrows(IOException.class, () -> fs.rename(day, back)).getMessage().contains("zone"));
  }

  @Test
  public void ordinaryCallsCrossZones() throws Exception {
    FileSystem fs = Deployment.as("hdfs");
    Path top = spreading();
    Path one = new Path(top, "0/file");
    Path other = new Path(top, "1/file");
    write(fs, one, "one ");
    write(fs, other, "other");
    assertEquals(9, fs.getContentSummary(top).getLength());
    assertTrue(fs.getStatus().getUsed() >= 9);
    fs.concat(one, new Path[] {other});
    assertTrue(fs.rename(one, other));
    assertEquals("one other", read(fs, other));
    assertTrue(fs.delete(top, true) && !fs.exists(top));
  }
}
