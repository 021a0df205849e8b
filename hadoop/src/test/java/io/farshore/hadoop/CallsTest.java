package io.farshore.hadoop;

import static io.farshore.hadoop.Deployment.VOLUME;
import static io.farshore.hadoop.Deployment.configuration;
import static io.farshore.hadoop.Deployment.read;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertTrue;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Arrays;
import java.util.Collections;
import java.util.EnumSet;
import java.util.List;
import java.util.UUID;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.AbstractFileSystem;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.DelegateToFileSystem;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.UserGroupInformation;
import org.junit.After;
import org.junit.Before;
import org.junit.Test;

/**
 * Every method of the jar's two public classes, under a configuration with every key. Hadoop has a default for most of these methods, so a
 * missing one would still compile.
 */
public class CallsTest {
  private static final FsPermission MODE = new FsPermission("640");
  private static final EnumSet<CreateFlag> CREATE = EnumSet.of(CreateFlag.CREATE);
  private static final EnumSet<XAttrSetFlag> NEW = EnumSet.of(XAttrSetFlag.CREATE);
  private static final List<String> KEY = Collections.singletonList("user.k");
  private static final List<AclEntry> ACL = AclEntry.parseAclSpec("user::rwx,group::r-x,other::---,user:ann:r--", true);
  private static final List<AclEntry> DEFAULT_ACL = AclEntry.parseAclSpec("default:user:ann:r--", true);
  private static final List<AclEntry> ANN = AclEntry.parseAclSpec("user:ann", false);

  private Configuration conf;
  private Extended fs;
  private Path top;

  /** A program may extend the class, and call its protected method. */
  private static final class Extended extends FarshoreFileSystem {
    @SuppressWarnings("deprecation")
    void replace(Path source, Path target) throws IOException {
      rename(source, target, Options.Rename.OVERWRITE);
    }
  }

  /** The keys for the token, the volume's key and the nodes are in core-site.xml. */
  @Before
  public void connect() throws IOException {
    UserGroupInformation.setLoginUser(UserGroupInformation.createUserForTesting("boss", new String[] {"staff"}));
    Files.write(Paths.get("java-users"), Arrays.asList("boss:x:1000", "ann:x:1001"));
    Files.write(Paths.get("java-groups"), Arrays.asList("staff:x:1002"));
    String name = UUID.randomUUID().toString();
    conf = configuration("region", "us-east", "consistency", "close-to-open", "read-only", "false", "background-jobs", "false",
        "cache-dir", "cache-" + name, "cache-size", "100m", "cache-group", name, "group-sharing", "true", "group-listen", "127.0.0.1:0",
        "group-weight", "2", "staging-dir", "staging-" + name, "block-size", "2m", "volume.demo.block-size", "1m", "superuser", "boss",
        "supergroup", "admins", "users", "java-users", "groups", "java-groups", "ranger-service", "", "impl.disable.cache", "true");
    fs = new Extended();
    fs.initialize(VOLUME, conf);
    top = new Path(VOLUME + "/" + name);
    assertTrue(fs.mkdirs(top, new FsPermission("755")));
    fs.setWorkingDirectory(top);
  }

  @After
  public void disconnect() throws IOException {
    fs.close();
  }

  private static void write(FSDataOutputStream out, String text) throws IOException {
    out.write(text.getBytes(UTF_8));
    out.close();
  }

  @Test
  @SuppressWarnings("deprecation")
  public void theFileSystemDescribesItself() throws IOException {
    assertEquals("farshore", fs.getScheme());
    assertEquals(VOLUME, fs.getUri());
    assertNull(fs.getCanonicalServiceName());
    assertEquals(new Path(VOLUME + "/user/boss"), fs.getHomeDirectory());
    assertEquals(top, fs.getWorkingDirectory());
    assertEquals(1L << 20, fs.getDefaultBlockSize());
    assertEquals(1L << 20, fs.getDefaultBlockSize(top));
    assertTrue(fs.getStatus(top).getRemaining() > 0 && fs.getStatus(top).getCapacity() < Long.MAX_VALUE);
    for (String name : Arrays.asList("acls", "append", "concat", "permissions", "truncate", "xattrs")) {
      assertTrue(fs.hasPathCapability(top, "fs.capability.paths." + name));
    }
  }

  @Test
  public void filesAreWrittenReadAndRenamed() throws IOException {
    Path a = new Path("a");
    Path b = new Path("b");
    try (FSDataOutputStream out = fs.create(a, MODE, false, 4096, (short) 1, 1 << 20, null)) {
      assertTrue(out.hasCapability("hsync") && out.hasCapability("hflush"));
      out.write('o');
      out.hflush();
      out.write("ne".getBytes(UTF_8));
      out.hsync();
      assertEquals("one", read(fs, a));
    }
    write(fs.create(a, MODE, EnumSet.of(CreateFlag.APPEND), 4096, (short) 1, 1 << 20, null, null), " two");
    write(fs.append(a, 4096, null), " ...");
    assertTrue(fs.truncate(a, 8));
    write(fs.createNonRecursive(b, MODE, CREATE, 4096, (short) 1, 1 << 20, null), "three");
    fs.concat(a, new Path[] {b});
    assertEquals("one two three", read(fs, a));
    try (FSDataInputStream in = fs.open(a, 4096)) {
      ByteBuffer buffer = ByteBuffer.allocate(3);
      in.seek(4);
      assertEquals(3, in.read(buffer));
      in.unbuffer();
      assertEquals(7L, in.getPos());
      in.readFully(0, ByteBuffer.wrap(buffer.array()));
      assertEquals("one", new String(buffer.array(), UTF_8));
    }
    write(fs.create(b), "old");
    assertFalse(fs.rename(a, b));
    fs.replace(a, b);
    assertTrue(fs.rename(b, a));
    assertEquals(1, fs.listStatus(new Path(".")).length);
    assertEquals(13L, fs.listStatusIterator(new Path(".")).next().getLen());
  }

  @Test
  public void attributesAreSetAndRead() throws IOException {
    Path a = new Path("a");
    write(fs.create(a), "text");
    fs.setPermission(a, new FsPermission("604"));
    fs.setOwner(a, "id-1001", "id-1002");
    fs.setTimes(a, 2000, 1000);
    FileStatus status = fs.getFileStatus(a);
    assertEquals("rw----r-- ann staff", status.getPermission() + " " + status.getOwner() + " " + status.getGroup());
    assertEquals("2000 1000", status.getModificationTime() + " " + status.getAccessTime());
    fs.access(a, FsAction.READ_WRITE);

    fs.setAcl(top, ACL);
    assertTrue(fs.getAclStatus(top).getEntries().contains(ACL.get(3)));
    fs.modifyAclEntries(top, DEFAULT_ACL);
    assertTrue(fs.getAclStatus(top).getEntries().containsAll(DEFAULT_ACL));
    fs.removeDefaultAcl(top);
    fs.removeAclEntries(top, ANN);
    assertFalse(fs.getAclStatus(top).getEntries().toString().contains("ann"));
    fs.removeAcl(top);
    assertEquals(0, fs.getAclStatus(top).getEntries().size());

    fs.setXAttr(a, "user.k", new byte[] {7}, NEW);
    assertEquals((byte) 7, fs.getXAttr(a, "user.k")[0]);
    assertEquals(fs.getXAttrs(a).keySet(), fs.getXAttrs(a, KEY).keySet());
    assertEquals(KEY, fs.listXAttrs(a));
    fs.removeXAttr(a, "user.k");
    assertEquals(0, fs.listXAttrs(a).size());
  }

  @Test
  public void theClassBelowFileContextHasTheSameCalls() throws Exception {
    FarshoreFs other = new FarshoreFs(VOLUME, conf) { };
    Path a = new Path(top, "a");
    Path b = new Path(top, "d/b");
    write(fs.create(a), "older");
    intercept(FileNotFoundException.class, () -> other.createInternal(b, CREATE, MODE, 4096, (short) 1, 1 << 20, null, null, false));
    write(other.createInternal(b, CREATE, MODE, 4096, (short) 1, 1 << 20, null, null, true), "new");
    other.renameInternal(b, a, true);
    assertEquals(3L, other.listStatusIterator(top).next().getLen());
    other.access(a, FsAction.READ_WRITE);

    other.setAcl(top, ACL);
    other.modifyAclEntries(top, DEFAULT_ACL);
    assertTrue(other.getAclStatus(top).getEntries().containsAll(DEFAULT_ACL));
    other.removeDefaultAcl(top);
    other.removeAclEntries(top, ANN);
    other.removeAcl(top);
    assertEquals(0, other.getAclStatus(top).getEntries().size());

    other.setXAttr(a, "user.k", new byte[] {7}, NEW);
    assertEquals((byte) 7, other.getXAttr(a, "user.k")[0]);
    assertEquals(other.getXAttrs(a).keySet(), other.getXAttrs(a, KEY).keySet());
    assertEquals(KEY, other.listXAttrs(a));
    other.removeXAttr(a, "user.k");
  }

  @Test
  public void hadoopFindsTheClassesAndAReaderChangesNothing() throws Exception {
    conf.set("fs.AbstractFileSystem.farshore.impl", "io.farshore.hadoop.FarshoreFs");
    DelegateToFileSystem named = (FarshoreFs) AbstractFileSystem.get(VOLUME, conf);
    assertTrue(named.getFileStatus(top).isDirectory());

    conf.set("fs.farshore.impl", "io.farshore.hadoop.FarshoreFileSystem");
    conf.set("fs.farshore.read-only", "true");
    conf.set("fs.farshore.consistency", "region");
    conf.set("fs.farshore.cache-dir", "other-cache");
    try (FileSystem reader = FileSystem.get(VOLUME, conf)) {
      assertTrue(reader.exists(top));
      intercept(IOException.class, () -> reader.mkdirs(new Path(top, "refused")));
    }
  }
}
