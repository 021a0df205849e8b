package io.farshore.hadoop;

import java.io.IOException;
import java.util.Arrays;
import java.util.List;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.UserGroupInformation;

/** The user of a file system, as Hadoop's login names it: its short name, after auth_to_local, and the groups of Hadoop's mapping. */
final class Login {
  final String name;
  final int uid;
  final Accounts users;
  final Accounts groups;
  private final UserGroupInformation user;
  private final String superuser;
  private final String supergroup;

  Login(Settings settings) throws IOException {
    user = UserGroupInformation.getCurrentUser();
    if (UserGroupInformation.isSecurityEnabled() && !hasCredentials(user)) {
      throw new AccessControlException(user.getUserName() + " has no Kerberos credentials; run kinit, or log in from a keytab");
    }
    name = user.getShortUserName();
    users = new Accounts(false, settings.get("users", null));
    groups = new Accounts(true, settings.get("groups", null));
    uid = users.idOfLogin(name);
    superuser = settings.get("superuser", "hdfs");
    supergroup = settings.get("supergroup", "supergroup");
  }

  /** Without a ticket Hadoop falls back to the process's user. A task has no ticket either, but the tokens of its container. */
  private static boolean hasCredentials(UserGroupInformation user) throws IOException {
    UserGroupInformation real = user.getRealUser() == null ? user : user.getRealUser();
    return real.hasKerberosCredentials() || UserGroupInformation.getLoginUser().hasKerberosCredentials() || !user.getTokens().isEmpty()
        || System.getenv(UserGroupInformation.HADOOP_TOKEN_FILE_LOCATION) != null;
  }

  /** Hadoop caches them, and renews them from time to time. */
  List<String> groupNames() {
    return Arrays.asList(user.getGroupNames());
  }

  boolean isMember(int gid) throws IOException {
    for (String group : groupNames()) {
      if (groups.idOfLogin(group) == gid) {
        return true;
      }
    }
    return false;
  }

  boolean isSuperuser() {
    return name.equals(superuser) || groupNames().contains(supergroup);
  }
}
