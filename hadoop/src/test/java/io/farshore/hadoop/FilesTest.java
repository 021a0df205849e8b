package io.farshore.hadoop;

import static io.farshore.hadoop.Deployment.as;
import static io.farshore.hadoop.Deployment.configuration;
import static io.farshore.hadoop.Deployment.fresh;
import static io.farshore.hadoop.Deployment.read;
import static io.farshore.hadoop.Deployment.write;
import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNotEquals;
import static org.junit.Assert.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import org.apache.hadoop.fs.ClusterStorageCapacityExceededException;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.contract.ContractTestUtils;
import org.junit.Before;
import org.junit.Test;

/** What Hadoop's contract does not ask, and what a mount of the volume sees. The mount is mount-a. */
public class FilesTest {
  private static final String LARGE_BLOCKS = "find $BUCKET_DIRECTORY -ignore_readdir_race -type f -size +500k";

  private FileSystem fs;
  /** It has a client of its own, because its settings differ. */
  private FileSystem other;
  private Path dir;

  @Before
  public void connect() throws Exception {
    dir = fresh();
    fs = as("writer");
    other = as("writer", configuration("background-jobs", "false"));
  }

  @Test
  public void hflushShowsDataToOtherClientsAndAppendsGoOn() throws Exception {
    Path log = new Path(dir, "log");
    try (FSDataOutputStream out = fs.create(log)) {
      out.writeBytes("one ");
      out.hflush();
      assertEquals(4, other.getFileStatus(log).getLen());
      assertEquals("one ", read(other, log));
      out.writeBytes("two ");
    }
    try (FSDataOutputStream first = fs.append(log); FSDataOutputStream second = other.append(log)) {
      assertEquals(8, first.getPos());
      first.writeBytes("three ");
      first.hsync();
      second.writeBytes("four");
    }
    assertEquals("one two three four", Deployment.shell("cat mount-a" + log));
    assertTrue(fs.truncate(log, 3));
    assertEquals("one", read(other, log));
    intercept(IllegalArgumentException.class, () -> fs.truncate(log, 4));
  }

  @Test
  public void concatSharesTheBlocksOfItsSources() throws Exception {
    Path[] parts = {new Path(dir, "a"), new Path(dir, "b"), new Path(dir, "empty"), new Path(dir, "c")};
    int[] lengths = {1_100_001, 2_500_003, 0, 1_300_007};
    ByteArrayOutputStream all = new ByteArrayOutputStream();
    for (int at = 0; at < parts.length; at++) {
      ContractTestUtils.createFile(fs, parts[at], false, Deployment.random(lengths[at]));
      all.write(Deployment.random(lengths[at]));
    }
    intercept(FileNotFoundException.class, () -> fs.concat(parts[0], new Path[] {parts[1], new Path(dir, "missing")}));
    intercept(IllegalArgumentException.class, () -> fs.concat(parts[0], new Path[] {parts[1], parts[1]}));
    assertEquals(lengths[0], fs.getFileStatus(parts[0]).getLen());

    String blocks = Deployment.shell(LARGE_BLOCKS);
    assertNotEquals("", blocks);
    fs.concat(parts[0], Arrays.copyOfRange(parts, 1, parts.length));
    assertTrue("concat has uploaded blocks", Arrays.asList(blocks.split("\n")).containsAll(
        Arrays.asList(Deployment.shell(LARGE_BLOCKS).split("\n"))));
    assertEquals(1, other.listStatus(dir).length);
    assertArrayEquals(all.toByteArray(), ContractTestUtils.readDataset(other, parts[0], all.size()));
  }

  @Test
  public void aReaderNeverMissesAFileThatARenameReplaces() throws Exception {
    Path current = new Path(dir, "current");
    Path next = new Path(dir, "next");
    FileSystem own = FileSystem.get(Deployment.VOLUME, configuration());
    FileContext context = FileContext.getFileContext(Deployment.VOLUME, configuration());
    write(own, current, "0");
    ExecutorService thread = Executors.newSingleThreadExecutor();
    Future<?> renames = thread.submit(() -> {
      for (int round = 1; round <= 20; round++) {
        write(own, next, Integer.toString(round));
        context.rename(next, current, Options.Rename.OVERWRITE);
      }
      return null;
    });
    while (!renames.isDone()) {
      assertTrue(other.getFileStatus(current).getLen() > 0);
    }
    renames.get();
    thread.shutdown();
    assertEquals("20", read(other, current));
    write(own, next, "refused");
    assertFalse(own.rename(next, current));
    intercept(FileAlreadyExistsException.class, () -> context.rename(next, current));
  }

  @Test
  public void ofClientsThatCreateOneFileOneSucceeds() throws Exception {
    Path lock = new Path(dir, "made/on/the/way/lock");
    List<Callable<Boolean>> attempts = new ArrayList<>();
    for (FileSystem client : Arrays.asList(fs, other, fs, other)) {
      attempts.add(() -> {
        try {
          client.create(lock, false).close();
          return true;
        } catch (FileAlreadyExistsException e) {
          return false;
        }
      });
    }
    ExecutorService threads = Executors.newFixedThreadPool(attempts.size());
    int successes = 0;
    for (Future<Boolean> attempt : threads.invokeAll(attempts)) {
      successes += attempt.get() ? 1 : 0;
    }
    threads.shutdown();
    assertEquals(1, successes);
  }

  @Test
  public void anOverwrittenFileGetsNothingFromItsOldWriter() throws Exception {
    Path part = new Path(dir, "part");
    try (FSDataOutputStream old = fs.create(part)) {
      write(other, part, "new");
      old.writeBytes("old and longer");
    }
    assertEquals("new", read(fs, part));
  }

  @Test
  public void oddNamesAndSymbolicLinksOfAMountAreListed() throws Exception {
    String name = "a:b %20 #? \u00fc\ud83d\ude00";
    write(fs, new Path(dir + "/real/" + name), "text");
    Deployment.shell("cd mount-a" + dir + "; ln -s real link; ln -s ../../.." + dir + "/real up; ln -s gone dangling; ln -s loop loop");
    assertEquals("text", Deployment.shell("cat mount-a" + dir + "/real/a:b*"));
    assertEquals("[link, real, up]", Arrays.stream(fs.listStatus(dir)).map(it -> it.getPath().getName()).collect(Collectors.toList())
        .toString());
    FileStatus found = fs.listStatus(new Path(dir, "up"))[0];
    assertEquals(name, found.getPath().getName());
    assertEquals("text", read(fs, found.getPath()));
    assertTrue(fs.delete(new Path(dir, "link"), true));
    assertTrue(fs.exists(found.getPath()));
    intercept(IOException.class, "too long", () -> fs.mkdirs(new Path(dir, String.join("", Collections.nCopies(256, "x")))));
    intercept(IllegalArgumentException.class, () -> fs.mkdirs(new Path(dir, "a\0b")));
  }

  @Test
  public void aListingOfSeveralPagesHasEachNameOnce() throws Exception {
    List<Callable<Boolean>> creations = new ArrayList<>();
    List<String> names = new ArrayList<>();
    for (int number = 1000; number < 1520; number++) {
      Path path = new Path(dir, "n" + number);
      names.add(path.getName());
      creations.add(() -> fs.mkdirs(path));
    }
    ExecutorService threads = Executors.newFixedThreadPool(32);
    for (Future<Boolean> creation : threads.invokeAll(creations)) {
      assertTrue(creation.get());
    }
    threads.shutdown();
    assertEquals(names, Arrays.stream(other.listStatus(dir)).map(it -> it.getPath().getName()).collect(Collectors.toList()));
  }

  @Test
  public void closingAFileSystemCommitsItsStreamsAndLeavesOthersConnected() throws Exception {
    Path file = new Path(dir, "unclosed");
    fs.create(file).writeBytes("kept");
    FSDataInputStream in = fs.open(file);
    fs.close();
    intercept(IOException.class, "closed", () -> in.read());
    intercept(IOException.class, "closed", () -> fs.exists(file));
    assertEquals("kept", read(as("reader"), file));
  }

  @Test
  public void aFullQuotaFailsTheStreamAndLeavesAConcatUndone() throws Exception {
    Path target = new Path(dir, "full/target");
    Path[] sources = {new Path(dir, "small"), new Path(dir, "large")};
    write(fs, target, "head");
    write(fs, sources[0], "fits");
    ContractTestUtils.createFile(fs, sources[1], false, Deployment.random(2 << 20));
    Deployment.shell("farshore quota set demo --path " + target.getParent() + " --capacity 1MiB");
    intercept(ClusterStorageCapacityExceededException.class, () -> fs.concat(target, sources));
    assertEquals("head", read(other, target));
    assertTrue(other.exists(sources[0]) && other.exists(sources[1]));
    FSDataOutputStream out = fs.create(new Path(dir, "full/stream"));
    intercept(ClusterStorageCapacityExceededException.class, () -> {
      out.write(Deployment.random(2 << 20));
      out.hflush();
    });
    intercept(IOException.class, "an earlier write has failed", out::close);
  }

  @Test
  public void wrongSettingsAreRefusedByName() throws Exception {
    String[][] cases = {
      {"regoin", "eu-west", "there is no key fs.farshore.regoin"},
      {"volume.demo.region", "mars", "no region \"mars\""},
      {"token", "missing.token", "cannot use the token file"},
      {"token", "", "set fs.farshore.token"},
      {"nodes", "no port", "HOST:PORT"},
      {"timeout", "soon", "fs.farshore.timeout must be a duration"},
      {"cache-size", "big", "fs.farshore.cache-size must be a size"},
      {"read-only", "yes", "true or false"},
      {"users", "missing.passwd", "cannot read missing.passwd"},
    };
    for (String[] wrong : cases) {
      intercept(IOException.class, wrong[2], () -> as("writer", configuration(wrong[0], wrong[1])));
    }
    intercept(IOException.class, "farshore://VOLUME/PATH", () -> FileSystem.get(URI.create("farshore://a:1/demo"), configuration()));
    assertTrue(as("writer", configuration("volume.another.region", "mars", "timeout", "6m")).exists(dir));
  }
}
