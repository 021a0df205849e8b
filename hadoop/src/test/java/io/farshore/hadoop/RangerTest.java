package io.farshore.hadoop;

import static io.farshore.hadoop.Deployment.as;
import static io.farshore.hadoop.Deployment.configuration;
import static io.farshore.hadoop.Deployment.fresh;
import static io.farshore.hadoop.Deployment.read;
import static io.farshore.hadoop.Deployment.write;
import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.junit.Before;
import org.junit.Test;

/** Ranger's own plugin library, with policies from a mock of its admin server. */
public class RangerTest {
  private static final String ALLOW = "policyItems";
  private static final String DENY = "denyPolicyItems";
  private static final String[] ALL = {"read", "write", "execute"};

  private MockRangerAdmin admin;
  private FileSystem superuser;
  private Configuration conf;
  private Path dir;
  private Path closed;
  private Path open;

  /** The mock runs until the JVM ends, as the plugins that poll it do. */
  @Before
  public void start() throws Exception {
    admin = new MockRangerAdmin();
    dir = fresh();
    superuser = as("hdfs");
    closed = new Path(dir, "closed/deep/file");
    open = new Path(dir, "open/file");
    write(superuser, closed, "closed");
    write(superuser, open, "open");
    superuser.setPermission(new Path(dir, "closed"), new FsPermission("700"));
    conf = configuration("ranger-service", "lake");
    conf.set("ranger.plugin.hdfs.policy.rest.url", admin.url());
    conf.set("ranger.plugin.hdfs.policy.cache.dir", "ranger-" + dir.getName());
    conf.set("ranger.plugin.hdfs.policy.pollIntervalMs", "1000");
  }

  @Test
  public void policiesComeBeforeModes() throws Exception {
    admin.add(dir + "/closed", ALLOW, "groups:analysts", "read", "execute");
    admin.add(dir + "/closed", ALLOW, "users:etl", ALL);
    admin.add(dir + "/closed", ALLOW, "roles:auditors", "read");
    admin.add(dir + "/op*", DENY, "users:guest", "read");
    admin.add(dir + "/closed/deep", DENY, "users:intern", ALL);

    FileSystem analyst = as("report:analysts", conf);
    assertEquals("closed", read(analyst, closed));
    assertEquals(1, analyst.listStatus(closed.getParent()).length);
    intercept(AccessControlException.class, () -> analyst.append(closed));
    assertEquals("closed", read(as("auditor", conf), closed));
    intercept(AccessControlException.class, "Ranger denies", () -> as("intern:analysts", conf).getFileStatus(closed));

    FileSystem guest = as("guest", conf);
    intercept(AccessControlException.class, "Ranger denies", () -> guest.open(open));
    intercept(AccessControlException.class, "rwx------", () -> guest.open(closed));
    Deployment.shell("ln -s open/file mount-a" + dir + "/link");
    intercept(AccessControlException.class, "Ranger denies", () -> guest.open(new Path(dir, "link")));
    assertEquals("open", read(analyst, open));
    Deployment.shell("farshore snapshot create demo earlier");
    Path copy = new Path("/.snapshots/earlier" + open);
    assertEquals("open", read(analyst, copy));
    intercept(AccessControlException.class, "Ranger denies", () -> guest.open(copy));
    assertEquals("open", read(as("guest:supergroup", conf), open));

    FileSystem etl = as("etl", conf);
    Path staged = new Path(dir, "staged");
    Path made = new Path(dir, "closed/new/file");
    write(etl, made, "new");
    assertEquals("etl", etl.getFileStatus(made).getOwner());
    write(etl, staged, "by the mode of one directory and the policy of the other");
    assertTrue(etl.rename(staged, made.getParent()));
    intercept(AccessControlException.class, "not the owner", () -> etl.setPermission(closed, new FsPermission("777")));
    assertTrue(etl.delete(closed.getParent(), true));
  }

  @Test
  public void aDenialBelowADirectoryStopsItsRemoval() throws Exception {
    admin.add(dir.toString(), ALLOW, "users:etl", ALL);
    admin.add(dir + "/closed/deep", DENY, "users:etl", "write");
    intercept(AccessControlException.class, "Ranger denies", () -> as("etl", conf).delete(new Path(dir, "closed"), true));
    assertTrue(superuser.exists(closed));
  }

  @Test
  public void aNewPolicyReachesARunningClient() throws Exception {
    admin.add(dir + "/closed", ALLOW, "users:etl", ALL);
    FileSystem guest = as("guest", conf);
    assertEquals("open", read(guest, open));
    admin.add(dir + "/open", DENY, "groups:public", "read");
    Deployment.waitFor("the new policy", () -> Deployment.isDenied(() -> read(guest, open)));
  }

  @Test
  public void withoutTheFallbackOnlyPoliciesAllow() throws Exception {
    admin.add(dir + "/closed", ALLOW, "users:{OWNER}", "read");
    superuser.setOwner(closed, "etl", null);
    conf.setBoolean("xasecure.add-hadoop-authorization", false);
    FileSystem etl = as("etl", conf);
    assertEquals("closed", read(etl, closed));
    intercept(AccessControlException.class, "no policy of Ranger", () -> etl.open(open));
  }

  @Test
  public void withoutItsServerAClientUsesCachedPoliciesOrDeniesAll() throws Exception {
    admin.add(dir + "/closed", ALLOW, "users:etl", ALL);
    assertEquals("closed", read(as("etl", conf), closed));
    admin.fail();
    // Other settings make another plugin, as a new JVM would.
    conf.set("ranger.plugin.hdfs.policy.pollIntervalMs", "60000");
    assertEquals("closed", read(as("etl", conf), closed));
    conf.set("ranger.plugin.hdfs.policy.cache.dir", "ranger-empty");
    intercept(AccessControlException.class, "could not be loaded", () -> as("etl", conf).open(open));
    conf.unset("ranger.plugin.hdfs.policy.rest.url");
    intercept(IOException.class, "policy.rest.url", () -> as("etl", conf));
  }
}
