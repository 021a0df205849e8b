package io.farshore.hadoop;

import static io.farshore.hadoop.Deployment.as;
import static io.farshore.hadoop.Deployment.configuration;
import static io.farshore.hadoop.Deployment.fresh;
import static io.farshore.hadoop.Deployment.read;
import static io.farshore.hadoop.Deployment.write;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.UUID;
import java.util.stream.Collectors;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.contract.ContractTestUtils;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.junit.Before;
import org.junit.Test;

/** Users, modes, ACLs and extended attributes, which the jar checks, and tokens, which the cluster checks. */
public class PermissionsTest {
  private FileSystem owner;
  private FileSystem colleague;
  private FileSystem stranger;
  private FileSystem superuser;
  private Path dir;
  private Path file;

  @Before
  public void connect() throws Exception {
    owner = as("etl:staff");
    colleague = as("report:staff");
    stranger = as("guest:visitors");
    superuser = as("admin:supergroup");
    dir = new Path(fresh(), "data");
    file = new Path(dir, "file");
    write(owner, file, "text");
  }

  private static List<AclEntry> acl(String specification) {
    return AclEntry.parseAclSpec(specification, true);
  }

  private String entries(Path path) throws IOException {
    return owner.getAclStatus(path).getEntries().stream().map(AclEntry::toStringStable).collect(Collectors.joining(","));
  }

  @Test
  public void modesAndOwnersFollowTheRulesOfHdfs() throws Exception {
    assertEquals("etl rw-r--r--", owner.getFileStatus(file).getOwner() + ' ' + owner.getFileStatus(file).getPermission());
    owner.setOwner(file, null, "staff");
    owner.setPermission(file, new FsPermission("640"));
    assertEquals("text", read(colleague, file));
    for (FileSystem denied : Arrays.asList(stranger, as("root"))) {
      intercept(AccessControlException.class, "access=READ", () -> denied.open(file));
    }
    intercept(AccessControlException.class, () -> colleague.append(file));
    intercept(AccessControlException.class, () -> colleague.truncate(file, 0));
    intercept(AccessControlException.class, () -> colleague.create(file, true));
    intercept(AccessControlException.class, () -> colleague.mkdirs(new Path(dir, "a/b")));
    intercept(AccessControlException.class, () -> colleague.delete(file, false));
    intercept(AccessControlException.class, () -> colleague.rename(file, new Path(dir.getParent(), "taken")));
    intercept(AccessControlException.class, () -> colleague.setTimes(file, 1, 1));
    intercept(AccessControlException.class, "not the owner", () -> colleague.setPermission(file, new FsPermission("777")));
    intercept(AccessControlException.class, "superuser", () -> owner.setOwner(file, "guest", null));
    intercept(AccessControlException.class, "superuser", () -> owner.setOwner(file, null, "visitors"));
    owner.setPermission(dir, new FsPermission("700"));
    intercept(AccessControlException.class, "access=EXECUTE", () -> colleague.getFileStatus(new Path(dir, "missing")));
    intercept(AccessControlException.class, () -> colleague.listStatus(dir));
    superuser.setOwner(file, "guest", "visitors");
    assertEquals("visitors", superuser.getFileStatus(file).getGroup());
  }

  @Test
  public void aTreeIsRemovedOnlyIfAllOfItMayBe() throws Exception {
    Path top = new Path(dir, "top");
    owner.mkdirs(top);
    owner.setPermission(top, new FsPermission("1777"));
    write(owner, new Path(top, "a"), "mine");
    write(stranger, new Path(top, "z/theirs"), "theirs");
    intercept(AccessControlException.class, "sticky", () -> stranger.delete(new Path(top, "a"), false));
    intercept(AccessControlException.class, "access=ALL", () -> owner.delete(top, true));
    assertEquals("mine", read(owner, new Path(top, "a")));
    assertTrue(superuser.delete(top, true));
  }

  @Test
  public void aclsAreThoseOfAMount() throws Exception {
    owner.setAcl(file, acl("user::rw-,user:guest:rw-,group::---,group:staff:r--,other::---"));
    assertEquals("user:guest:rw-,group::---,group:staff:r--", entries(file));
    assertTrue(owner.getFileStatus(file).hasAcl());
    stranger.append(file).close();
    colleague.access(file, FsAction.READ);
    intercept(AccessControlException.class, () -> colleague.access(file, FsAction.WRITE));
    owner.setPermission(file, new FsPermission("640"));
    intercept(AccessControlException.class, () -> stranger.append(file));
    owner.removeAclEntries(file, AclEntry.parseAclSpec("user:guest", false));
    intercept(AccessControlException.class, () -> stranger.open(file));
    intercept(IOException.class, "mask is required", () -> owner.removeAclEntries(file, AclEntry.parseAclSpec("mask:", false)));
    intercept(IOException.class, "are required", () -> owner.setAcl(file, acl("user:guest:r--")));
    intercept(IOException.class, "only directories", () -> owner.modifyAclEntries(file, acl("user:guest:r--,default:user:guest:r--")));
    assertEquals("group::---,group:staff:r--", entries(file));
    intercept(AccessControlException.class, () -> stranger.modifyAclEntries(file, acl("user:guest:rwx")));
    owner.removeAcl(file);
    assertEquals("rw-------", owner.getFileStatus(file).getPermission() + entries(file));

    owner.modifyAclEntries(dir, acl("default:user:id-4242:rwx"));
    assertEquals("default:user::rwx,default:user:id-4242:rwx,default:group::r-x,default:mask::rwx,default:other::r-x", entries(dir));
    Path inheriting = new Path(dir, "new/file");
    write(owner, inheriting, "text");
    assertEquals("user::rw-,user:4242:rwx,group::r-x,mask::rw-,other::r--",
        Deployment.shell("getfacl -cnE mount-a" + inheriting).replace('\n', ','));
    Deployment.shell("setfacl -m g:4343:r mount-a" + inheriting);
    assertEquals("user:id-4242:rwx,group::r-x,group:id-4343:r--", entries(inheriting));
    owner.removeDefaultAcl(dir);
    assertEquals("", entries(dir));
  }

  @Test
  public void extendedAttributesAreThoseOfAMount() throws Exception {
    owner.setXAttr(file, "user.origin", "job 7".getBytes(UTF_8));
    owner.setXAttr(file, "USER.empty", null);
    superuser.setXAttr(file, "trusted.mark", new byte[] {0, -1});
    assertEquals("job 7", Deployment.shell("getfattr --only-values -n user.origin mount-a" + file));
    assertEquals(Arrays.asList("user.empty", "user.origin"), owner.listXAttrs(file));
    assertArrayEquals(new byte[0], stranger.getXAttr(file, "user.empty"));
    assertArrayEquals(new byte[] {0, -1}, superuser.getXAttrs(file).get("trusted.mark"));
    intercept(IOException.class, () -> owner.setXAttr(file, "user.origin", null, EnumSet.of(XAttrSetFlag.CREATE)));
    intercept(IOException.class, () -> owner.setXAttr(file, "user.new", null, EnumSet.of(XAttrSetFlag.REPLACE)));
    intercept(IOException.class, () -> owner.setXAttr(file, "user.large", new byte[1 << 20]));
    intercept(AccessControlException.class, () -> stranger.removeXAttr(file, "user.origin"));
    intercept(AccessControlException.class, () -> owner.getXAttr(file, "trusted.mark"));
    intercept(IllegalArgumentException.class, () -> owner.setXAttr(file, "system.posix_acl_access", null));
    owner.removeXAttr(file, "user.origin");
    intercept(IOException.class, "no extended attribute", () -> owner.getXAttr(file, "user.origin"));
  }

  @Test
  public void namesBecomeTheNumbersOfTheHostOrOfATable() throws Exception {
    superuser.setOwner(file, "daemon", "daemon");
    assertEquals("daemon:daemon", Deployment.shell("stat -c %U:%G mount-a" + file));
    // Stored files depend on this number, which is derived from the name.
    assertEquals("4035873394", Deployment.shell("stat -c %u mount-a" + dir));
    Files.write(Paths.get("users"), Arrays.asList("# name:x:uid", "etl:x:5001:5001::/:/bin/sh"));
    FileSystem listed = as("etl", configuration("users", "users"));
    Path made = new Path(dir.getParent(), "listed");
    write(listed, made, "text");
    assertEquals("5001", Deployment.shell("stat -c %u mount-a" + made));
    assertEquals("etl", listed.getFileStatus(made).getOwner());
    intercept(AccessControlException.class, () -> as("id-5001").append(made));
    Files.write(Paths.get("users"), Arrays.asList("etl:x:5001", "report"));
    intercept(IOException.class, "users:2", () -> as("etl", configuration("users", "users")));
  }

  @Test
  public void theTokenBindsEvenTheSuperuser() throws Exception {
    FileSystem reader = as("hdfs", configuration("token", Deployment.token("--read-only")));
    assertEquals("text", read(reader, file));
    intercept(AccessControlException.class, () -> reader.create(new Path(dir, "new")));

    FileSystem appender = as("hdfs", configuration("token", Deployment.token("--append")));
    write(appender, new Path(dir, "new"), "new");
    ContractTestUtils.appendFile(appender, file, "+".getBytes(UTF_8));
    intercept(AccessControlException.class, () -> appender.create(file, true));
    intercept(AccessControlException.class, () -> appender.truncate(file, 0));
    intercept(AccessControlException.class, () -> appender.delete(dir, true));
    intercept(AccessControlException.class, () -> appender.rename(file, new Path(dir, "moved")));
    intercept(AccessControlException.class, () -> appender.concat(file, new Path[] {new Path(dir, "new")}));
    assertEquals("text+", read(owner, file));

    FileSystem confined = as("hdfs", configuration("token", Deployment.token("--read-write --subdir " + dir)));
    assertEquals("text+", read(confined, new Path("/file")));
    Deployment.shell("ln -s .. mount-a" + dir + "/up");
    assertFalse(confined.exists(dir) || confined.exists(new Path("/up/data")));
    Deployment.shell("farshore token revoke demo $(farshore token list demo | awk '/\\/data/ { print $1 }')");
    Deployment.waitFor("the revocation", () -> Deployment.isDenied(() -> confined.mkdirs(new Path("/" + UUID.randomUUID()))));
  }
}
