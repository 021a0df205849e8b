package io.farshore.hadoop;

import static io.farshore.hadoop.Deployment.as;
import static io.farshore.hadoop.Deployment.configuration;
import static io.farshore.hadoop.Deployment.fresh;
import static io.farshore.hadoop.Deployment.read;
import static io.farshore.hadoop.Deployment.write;
import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Arrays;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.contract.ContractTestUtils;
import org.junit.Test;

/** Clients in both regions, a cache group, switchovers, and a failover that loses a change. The volume is encrypted. */
public class RegionsTest {
  private static final int LENGTH = 3_000_000;

  private static long filesIn(String directory) throws Exception {
    return Long.parseLong(Deployment.shell("find " + directory + " -ignore_readdir_race -type f -size +500k | wc -l"));
  }

  @Test
  public void clientsOfTwoRegionsShareFilesAndACacheAndOutliveAFailover() throws Exception {
    Path dir = fresh();
    FileSystem east = as("etl", configuration("region", "us-east"));
    FileSystem west = as("etl", configuration("region", "eu-west"));
    intercept(IOException.class, "key", () -> as("etl", configuration("encryption-key", "")));
    Path log = new Path(dir, "log");
    write(west, log, "");
    for (int round = 1; round <= 10; round++) {
      FileSystem writer = round % 2 == 0 ? west : east;
      ContractTestUtils.appendFile(writer, log, new byte[] {'x'});
      assertEquals(round, (writer == east ? west : east).getFileStatus(log).getLen());
    }
    Path table = new Path(dir, "table");
    ContractTestUtils.createFile(east, table, false, Deployment.random(LENGTH));
    readThroughACacheGroup(table);

    try (FSDataOutputStream out = west.append(log)) {
      for (String region : Arrays.asList("eu-west", "us-east")) {
        out.write('y');
        Deployment.shell("farshore switchover demo --timeout 3m --to " + region);
        out.hflush();
      }
    }

    FSDataOutputStream stale = east.append(log);
    FSDataInputStream reader = east.open(table);
    askFor("the-mirror-to-stop");
    stale.writeBytes("lost");
    stale.hsync();
    askFor("the-failover");
    for (FileSystem fs : Arrays.asList(west, east, as("etl", configuration("background-jobs", "false")))) {
      assertEquals("xxxxxxxxxxyy", read(fs, log));
      assertArrayEquals(Deployment.random(LENGTH), ContractTestUtils.readDataset(fs, table, LENGTH));
    }
    intercept(IOException.class, "must be opened again", () -> reader.read());
    intercept(IOException.class, "must be opened again", () -> {
      stale.write('z');
      stale.hflush();
    });
    intercept(IOException.class, stale::close);
    ContractTestUtils.appendFile(west, log, new byte[] {'!'});
    assertEquals("xxxxxxxxxxyy!", read(east, log));
  }

  /** The scenario removes the file when it has caused the event. */
  private static void askFor(String event) throws Exception {
    Files.createFile(Paths.get(event));
    Deployment.waitFor(event, () -> !Files.exists(Paths.get(event)));
  }

  /** The member reads nothing itself, so only the group can have filled its cache. */
  private void readThroughACacheGroup(Path table) throws Exception {
    try (FileSystem member = as("etl", configuration("region", "eu-west", "cache-group", "g", "group-sharing", "true", "cache-dir",
        "member", "cache-size", "1g", "background-jobs", "false"))) {
      assertTrue(member.exists(table));
      assertEquals(0, filesIn("member"));
      Deployment.waitFor("the member to have blocks", () -> {
        try (FileSystem reader = as("etl", configuration("region", "eu-west", "cache-group", "g", "read-only", "true"))) {
          assertArrayEquals(Deployment.random(LENGTH), ContractTestUtils.readDataset(reader, table, LENGTH));
        }
        return filesIn("member") > 0;
      });
    }
  }
}
