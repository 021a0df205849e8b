import static java.nio.charset.StandardCharsets.UTF_8;

import io.farshore.hadoop.FarshoreFileSystem;
import io.farshore.hadoop.FarshoreFs;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Arrays;
import java.util.Collections;
import java.util.EnumSet;
import java.util.List;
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

/**
 * A program that was written against release e34e12a9, and is never edited: Program VOLUME TOKEN_FILE KEY_FILE REGION NODES
 *
 * <p>It uses every method of the jar's two public classes, and every key of its configuration. Hadoop has a default for most of these
 * methods, so a removed one may still compile, and the program checks what each does. It needs a new, encrypted volume.
 */
public final class Program {
  private static final FsPermission MODE = new FsPermission("640");
  private static final EnumSet<CreateFlag> CREATE = EnumSet.of(CreateFlag.CREATE);
  private static final EnumSet<XAttrSetFlag> NEW = EnumSet.of(XAttrSetFlag.CREATE);
  private static final List<String> KEY = Collections.singletonList("user.k");
  private static final List<AclEntry> ACL = AclEntry.parseAclSpec("user::rwx,group::r-x,other::---,user:ann:r--", true);
  private static final List<AclEntry> DEFAULT_ACL = AclEntry.parseAclSpec("default:user:ann:r--", true);
  private static final List<AclEntry> ANN = AclEntry.parseAclSpec("user:ann", false);

  private Program() {
  }

  /** A program may extend the class, and call its protected method. */
  private static final class Extended extends FarshoreFileSystem {
    @SuppressWarnings("deprecation")
    void replace(Path source, Path target) throws IOException {
      rename(source, target, Options.Rename.OVERWRITE);
    }
  }

  /** A call that may fail. */
  private interface Call {
    void run() throws IOException;
  }

  private static void expect(Object expected, Object found) {
    if (!java.util.Objects.equals(expected, found)) {
      throw new AssertionError("expected " + expected + ", and found " + found);
    }
  }

  private static void expectFailure(Class<? extends IOException> kind, Call call) {
    try {
      call.run();
    } catch (IOException e) {
      expect(kind, kind.isInstance(e) ? kind : e);
      return;
    }
    throw new AssertionError("expected " + kind);
  }

  private static void write(FSDataOutputStream out, String text) throws IOException {
    out.write(text.getBytes(UTF_8));
    out.close();
  }

  private static String read(FileSystem fs, Path path) throws IOException {
    byte[] bytes = new byte[(int) fs.getFileStatus(path).getLen()];
    try (FSDataInputStream in = fs.open(path, 4096)) {
      in.readFully(0, bytes);
    }
    return new String(bytes, UTF_8);
  }

  @SuppressWarnings("deprecation")
  private static void describe(FarshoreFileSystem fs, URI uri, Path top) throws IOException {
    expect("farshore", fs.getScheme());
    expect(uri, fs.getUri());
    expect(null, fs.getCanonicalServiceName());
    expect(new Path(uri + "/user/boss"), fs.getHomeDirectory());
    expect(true, fs.mkdirs(top, new FsPermission("755")));
    fs.setWorkingDirectory(top);
    expect(top, fs.getWorkingDirectory());
    expect(1L << 20, fs.getDefaultBlockSize());
    expect(1L << 20, fs.getDefaultBlockSize(top));
    expect(true, fs.getStatus(top).getRemaining() > 0 && fs.getStatus(top).getCapacity() < Long.MAX_VALUE);
    for (String name : Arrays.asList("acls", "append", "concat", "permissions", "truncate", "xattrs")) {
      expect(true, fs.hasPathCapability(top, "fs.capability.paths." + name));
    }
  }

  private static void useFiles(Extended fs) throws IOException {
    Path a = new Path("a");
    Path b = new Path("b");
    try (FSDataOutputStream out = fs.create(a, MODE, false, 4096, (short) 1, 1 << 20, null)) {
      expect(true, out.hasCapability("hsync") && out.hasCapability("hflush"));
      out.write('o');
      out.hflush();
      out.write("ne".getBytes(UTF_8));
      out.hsync();
      expect("one", read(fs, a));
    }
    write(fs.create(a, MODE, EnumSet.of(CreateFlag.APPEND), 4096, (short) 1, 1 << 20, null, null), " two");
    write(fs.append(a, 4096, null), " ...");
    expect(true, fs.truncate(a, 8));
    write(fs.createNonRecursive(b, MODE, CREATE, 4096, (short) 1, 1 << 20, null), "three");
    fs.concat(a, new Path[] {b});
    expect("one two three", read(fs, a));
    try (FSDataInputStream in = fs.open(a, 4096)) {
      ByteBuffer buffer = ByteBuffer.allocate(3);
      in.seek(4);
      expect(3, in.read(buffer));
      in.unbuffer();
      expect(7L, in.getPos());
      in.readFully(0, ByteBuffer.wrap(buffer.array()));
      expect("one", new String(buffer.array(), UTF_8));
    }
    write(fs.create(b), "old");
    expect(false, fs.rename(a, b));
    fs.replace(a, b);
    expect(true, fs.rename(b, a));
    expect(1, fs.listStatus(new Path(".")).length);
    expect(13L, fs.listStatusIterator(new Path(".")).next().getLen());
  }

  private static void useAttributes(FarshoreFileSystem fs, Path top) throws IOException {
    Path a = new Path("a");
    fs.setPermission(a, new FsPermission("604"));
    fs.setOwner(a, "id-1001", "id-1002");
    fs.setTimes(a, 2000, 1000);
    FileStatus status = fs.getFileStatus(a);
    expect("rw----r-- ann staff", status.getPermission() + " " + status.getOwner() + " " + status.getGroup());
    expect("2000 1000", status.getModificationTime() + " " + status.getAccessTime());
    fs.access(a, FsAction.READ_WRITE);

    fs.setAcl(top, ACL);
    expect(true, fs.getAclStatus(top).getEntries().contains(ACL.get(3)));
    fs.modifyAclEntries(top, DEFAULT_ACL);
    expect(true, fs.getAclStatus(top).getEntries().containsAll(DEFAULT_ACL));
    fs.removeDefaultAcl(top);
    fs.removeAclEntries(top, ANN);
    expect(false, fs.getAclStatus(top).getEntries().toString().contains("ann"));
    fs.removeAcl(top);
    expect(0, fs.getAclStatus(top).getEntries().size());

    fs.setXAttr(a, "user.k", new byte[] {7}, NEW);
    expect((byte) 7, fs.getXAttr(a, "user.k")[0]);
    expect(fs.getXAttrs(a).keySet(), fs.getXAttrs(a, KEY).keySet());
    expect(KEY, fs.listXAttrs(a));
    fs.removeXAttr(a, "user.k");
    expect(0, fs.listXAttrs(a).size());
  }

  private static void useTheOtherClass(FarshoreFs fs, Path top) throws IOException {
    Path a = new Path(top, "a");
    Path b = new Path(top, "d/b");
    expectFailure(FileNotFoundException.class, () -> fs.createInternal(b, CREATE, MODE, 4096, (short) 1, 1 << 20, null, null, false));
    write(fs.createInternal(b, CREATE, MODE, 4096, (short) 1, 1 << 20, null, null, true), "new");
    fs.renameInternal(b, a, true);
    expect(3L, fs.listStatusIterator(top).next().getLen());
    fs.access(a, FsAction.READ_WRITE);

    fs.setAcl(top, ACL);
    fs.modifyAclEntries(top, DEFAULT_ACL);
    expect(true, fs.getAclStatus(top).getEntries().containsAll(DEFAULT_ACL));
    fs.removeDefaultAcl(top);
    fs.removeAclEntries(top, ANN);
    fs.removeAcl(top);
    expect(0, fs.getAclStatus(top).getEntries().size());

    fs.setXAttr(a, "user.k", new byte[] {7}, NEW);
    expect((byte) 7, fs.getXAttr(a, "user.k")[0]);
    expect(fs.getXAttrs(a).keySet(), fs.getXAttrs(a, KEY).keySet());
    expect(KEY, fs.listXAttrs(a));
    fs.removeXAttr(a, "user.k");
  }

  private static Configuration configuration(String[] arguments) throws IOException {
    Files.write(Paths.get("java-users"), Arrays.asList("boss:x:1000", "ann:x:1001"));
    Files.write(Paths.get("java-groups"), Arrays.asList("staff:x:1002"));
    String[] keys = {"token", arguments[1], "encryption-key", arguments[2], "region", arguments[3], "nodes", arguments[4],
      "consistency", "close-to-open", "read-only", "false", "timeout", "5m", "background-jobs", "false", "cache-dir", "java-cache",
      "cache-size", "100m", "cache-group", "java", "group-sharing", "true", "group-listen", "127.0.0.1:0", "group-weight", "2",
      "staging-dir", "java-staging", "block-size", "2m", "volume." + arguments[0] + ".block-size", "1m", "superuser", "boss",
      "supergroup", "admins", "users", "java-users", "groups", "java-groups", "ranger-service", "", "impl.disable.cache", "true"};
    Configuration conf = new Configuration();
    for (int at = 0; at < keys.length; at += 2) {
      conf.set("fs.farshore." + keys[at], keys[at + 1]);
    }
    conf.set("fs.AbstractFileSystem.farshore.impl", "io.farshore.hadoop.FarshoreFs");
    return conf;
  }

  public static void main(String[] arguments) throws Exception {
    UserGroupInformation.setLoginUser(UserGroupInformation.createUserForTesting("boss", new String[] {"staff"}));
    URI uri = URI.create("farshore://" + arguments[0]);
    Path top = new Path(uri + "/java");
    Configuration conf = configuration(arguments);
    Extended fs = new Extended();
    fs.initialize(uri, conf);
    describe(fs, uri, top);
    useFiles(fs);
    useAttributes(fs, top);
    useTheOtherClass(new FarshoreFs(uri, conf) { }, top);
    DelegateToFileSystem named = (FarshoreFs) AbstractFileSystem.get(uri, conf);
    expect(true, named.getFileStatus(top).isDirectory());
    try (FileSystem found = FileSystem.get(uri, conf)) {
      expect(FarshoreFileSystem.class, found.getClass());
      expect(true, found.delete(top, true));
    }
    fs.close();
    expectFailure(IOException.class, () -> fs.getFileStatus(top));

    conf.set("fs.farshore.impl", "io.farshore.hadoop.FarshoreFileSystem");
    conf.set("fs.farshore.read-only", "true");
    conf.set("fs.farshore.consistency", "region");
    conf.set("fs.farshore.cache-dir", "java-other-cache");
    try (FileSystem reader = FileSystem.get(uri, conf)) {
      expect(true, reader.exists(new Path("/")));
      expectFailure(IOException.class, () -> reader.mkdirs(top));
    }
    System.out.println("all holds");
  }
}
