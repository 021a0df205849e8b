package io.farshore.hadoop;

import static io.farshore.hadoop.Deployment.as;
import static io.farshore.hadoop.Deployment.configuration;
import static io.farshore.hadoop.Deployment.read;
import static io.farshore.hadoop.Deployment.write;
import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.Assert.assertEquals;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Properties;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.minikdc.MiniKdc;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.UserGroupInformation;
import org.junit.AfterClass;
import org.junit.BeforeClass;
import org.junit.Test;

/** Logins from Hadoop's test KDC, on loopback. They change Hadoop's static state, so this class needs a JVM of its own. */
public class KerberosTest {
  private static MiniKdc kdc;
  private static File keytab;
  private static Configuration conf;

  @BeforeClass
  public static void startKdc() throws Exception {
    File directory = Files.createDirectory(Paths.get("kdc")).toAbsolutePath().toFile();
    Properties settings = MiniKdc.createConf();
    settings.setProperty(MiniKdc.KDC_BIND_ADDRESS, "127.0.0.1");
    kdc = new MiniKdc(settings, directory);
    kdc.start();
    keytab = new File(directory, "keytab");
    kdc.createPrincipal(keytab, "nn/localhost", "svc-etl/localhost", "report");
    conf = configuration();
    conf.set("hadoop.security.authentication", "kerberos");
    conf.set("hadoop.security.auth_to_local",
        "RULE:[2:$1@$0](nn@EXAMPLE.COM)s/.*/hdfs/ RULE:[2:$1@$0](svc-.*@EXAMPLE.COM)s/svc-(.*)@.*/$1/ DEFAULT");
    conf.set("hadoop.user.group.static.mapping.overrides", "hdfs=;etl=staff;report=staff;guest=");
    UserGroupInformation.setConfiguration(conf);
  }

  @AfterClass
  public static void stopKdc() {
    kdc.stop();
  }

  private static UserGroupInformation logIn(String principal) throws IOException {
    return UserGroupInformation.loginUserFromKeytabAndReturnUGI(principal + "@EXAMPLE.COM", keytab.getPath());
  }

  @Test
  public void principalsBecomeUsersByAuthToLocal() throws Exception {
    FileSystem superuser = as(logIn("nn/localhost"), conf);
    FileSystem etl = as(logIn("svc-etl/localhost"), conf);
    assertEquals(new Path("farshore://demo/user/etl"), etl.getHomeDirectory());
    superuser.mkdirs(new Path("/user"));
    intercept(AccessControlException.class, "user=etl", () -> etl.mkdirs(etl.getHomeDirectory()));
    superuser.mkdirs(etl.getHomeDirectory());
    superuser.setOwner(etl.getHomeDirectory(), "etl", "staff");

    write(etl, new Path("table"), "rows");
    etl.setPermission(new Path("table"), new FsPermission("640"));
    FileStatus table = etl.getFileStatus(new Path("table"));
    assertEquals("etl:staff", table.getOwner() + ':' + table.getGroup());
    FileSystem report = as(logIn("report"), conf);
    assertEquals("rows", read(report, table.getPath()));
    intercept(AccessControlException.class, "user=report", () -> report.append(table.getPath()));
    FileSystem proxy = as(UserGroupInformation.createProxyUser("guest", logIn("nn/localhost")), conf);
    intercept(AccessControlException.class, "user=guest", () -> proxy.open(table.getPath()));
  }

  @Test
  public void aUserWithoutATicketIsRefused() throws Exception {
    intercept(AccessControlException.class, "run kinit", () -> as(UserGroupInformation.createRemoteUser("hdfs"), conf));
  }
}
