package io.farshore.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.security.PrivilegedExceptionAction;
import java.util.Arrays;
import java.util.Random;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.contract.ContractTestUtils;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.io.IOUtils;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.UserGroupInformation;

/** The deployment that the scenario has started. The JVM runs in its directory, and core-site.xml names a token for its volume. */
final class Deployment {
  static final URI VOLUME = URI.create("farshore://demo");
  /** How long a test waits for a condition. */
  static final int WAIT_MS = 180_000;

  private Deployment() {
  }

  /** Each pair of arguments is a key, without fs.farshore., and its value. */
  static Configuration configuration(String... settings) {
    Configuration conf = new Configuration();
    // The machine may be very busy.
    conf.set("fs.farshore.timeout", "5m");
    for (int at = 0; at < settings.length; at += 2) {
      conf.set("fs.farshore." + settings[at], settings[at + 1]);
    }
    return conf;
  }

  /** A file system for a user, given as NAME or NAME:GROUP:GROUP. */
  static FileSystem as(String user, Configuration conf) throws Exception {
    String[] names = user.split(":");
    return as(UserGroupInformation.createUserForTesting(names[0], Arrays.copyOfRange(names, 1, names.length)), conf);
  }

  static FileSystem as(String user) throws Exception {
    return as(user, configuration());
  }

  static FileSystem as(UserGroupInformation user, Configuration conf) throws Exception {
    return user.doAs((PrivilegedExceptionAction<FileSystem>) () -> FileSystem.get(VOLUME, conf));
  }

  /** A new directory in which everybody may do everything. */
  static Path fresh() throws Exception {
    Path directory = new Path("/" + UUID.randomUUID());
    FileSystem.mkdirs(as("hdfs"), directory, new FsPermission("777"));
    return directory;
  }

  static void write(FileSystem fs, Path path, String text) throws IOException {
    ContractTestUtils.createFile(fs, path, true, text.getBytes(UTF_8));
  }

  static String read(FileSystem fs, Path path) throws IOException {
    try (InputStream in = fs.open(path)) {
      return text(in);
    }
  }

  static byte[] random(int length) {
    byte[] bytes = new byte[length];
    new Random(length).nextBytes(bytes);
    return bytes;
  }

  private static String text(InputStream in) throws IOException {
    ByteArrayOutputStream all = new ByteArrayOutputStream();
    IOUtils.copyBytes(in, all, 4096, false);
    return new String(all.toByteArray(), UTF_8);
  }

  /** Runs a line of the shell, which must succeed, and returns its output. */
  static String shell(String line) throws Exception {
    Process process = new ProcessBuilder("sh", "-ec", line).redirectError(ProcessBuilder.Redirect.INHERIT).start();
    String output = text(process.getInputStream());
    assertEquals(line + '\n' + output, 0, process.waitFor());
    return output.trim();
  }

  /** Makes a token, and returns its file. */
  static String token(String flags) throws Exception {
    String file = UUID.randomUUID() + ".token";
    shell("farshore token create demo " + flags + " --out " + file);
    return file;
  }

  static void waitFor(String what, Callable<Boolean> condition) throws Exception {
    long end = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(WAIT_MS);
    while (!condition.call()) {
      assertTrue("waited in vain for " + what, System.nanoTime() < end);
      Thread.sleep(100);
    }
  }

  static boolean isDenied(Callable<?> call) throws Exception {
    try {
      call.call();
      return false;
    } catch (AccessControlException e) {
      return true;
    }
  }
}
