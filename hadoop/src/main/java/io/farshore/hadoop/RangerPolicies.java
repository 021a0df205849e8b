package io.farshore.hadoop;

import java.io.IOException;
import java.util.Arrays;
import java.util.Date;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.security.AccessControlException;
import org.apache.ranger.authorization.hadoop.config.RangerPluginConfig;
import org.apache.ranger.plugin.policyengine.RangerAccessRequestImpl;
import org.apache.ranger.plugin.policyengine.RangerAccessResourceImpl;
import org.apache.ranger.plugin.policyengine.RangerAccessResult;
import org.apache.ranger.plugin.service.RangerBasePlugin;

/** The policies of an HDFS service in Apache Ranger. Ranger's plugin library downloads, caches, renews and evaluates them. */
final class RangerPolicies implements Policies {
  private static final String SERVICE_TYPE = "hdfs";
  private static final String PREFIX = "ranger.plugin.hdfs.";
  private static final String FALLBACK = "xasecure.add-hadoop-authorization";
  /** A path in a snapshot, and the path that it is a copy of. */
  private static final Pattern IN_SNAPSHOT = Pattern.compile("/\\.(?:farshore-)?snapshots/[^/]+(/.*)", Pattern.DOTALL);
  /** A plugin has threads, so there is one for each service and its settings. It runs until the JVM ends. */
  private static final Map<List<Object>, RangerBasePlugin> PLUGINS = new HashMap<>();

  private final RangerBasePlugin plugin;
  private final boolean fallsBack;

  RangerPolicies(String service, Configuration conf) throws IOException {
    plugin = plugin(service, conf.getPropsWithPrefix(PREFIX));
    fallsBack = conf.getBoolean(FALLBACK, plugin.getConfig().getBoolean(FALLBACK, true));
  }

  private static synchronized RangerBasePlugin plugin(String service, Map<String, String> settings) throws IOException {
    List<Object> key = Arrays.asList(service, settings);
    RangerBasePlugin plugin = PLUGINS.get(key);
    if (plugin == null) {
      // This reads ranger-hdfs-security.xml from the class path.
      RangerPluginConfig config = new RangerPluginConfig(SERVICE_TYPE, service, "farshore", null, null, null);
      settings.forEach((name, value) -> config.set(PREFIX + name, value));
      if (config.getTrimmed(PREFIX + "policy.rest.url", "").isEmpty()) {
        throw new IOException("Ranger's service " + service + " needs the address of its server in " + PREFIX + "policy.rest.url");
      }
      plugin = new RangerBasePlugin(config);
      // Otherwise the plugin reports an access without a policy as denied by one.
      plugin.setIsFallbackSupported(true);
      plugin.init();
      PLUGINS.put(key, plugin);
    }
    return plugin;
  }

  @Override
  public boolean fallsBack() {
    return fallsBack;
  }

  @Override
  public Verdict decide(Login login, Inode inode, FsAction action) throws IOException {
    String owner = login.users.nameOf(inode.uid);
    Matcher snapshot = IN_SNAPSHOT.matcher(inode.path);
    if (snapshot.matches() && decide(login, snapshot.group(1), owner, action) == Verdict.DENY) {
      return Verdict.DENY;
    }
    return decide(login, inode.path, owner, action);
  }

  private Verdict decide(Login login, String path, String owner, FsAction action) throws IOException {
    Verdict verdict = Verdict.ALLOW;
    for (FsAction single : Arrays.asList(FsAction.READ, FsAction.WRITE, FsAction.EXECUTE)) {
      if (action.implies(single)) {
        RangerAccessResult result = evaluate(login, path, owner, single.name().toLowerCase(Locale.ROOT));
        if (!result.getIsAccessDetermined()) {
          verdict = Verdict.UNDECIDED;
        } else if (!result.getIsAllowed()) {
          return Verdict.DENY;
        }
      }
    }
    return verdict;
  }

  private RangerAccessResult evaluate(Login login, String path, String owner, String accessType) throws IOException {
    RangerAccessResourceImpl resource = new RangerAccessResourceImpl();
    resource.setValue("path", path);
    resource.setOwnerUser(owner);
    RangerAccessRequestImpl request = new RangerAccessRequestImpl(resource, accessType, login.name, new HashSet<>(login.groupNames()),
        null);
    request.setAccessTime(new Date());
    boolean hasPolicies = plugin.getPoliciesVersion() >= 0;
    RangerAccessResult result = plugin.isAccessAllowed(request);
    // A plugin that could load nothing has an empty list without a version. Modes would then allow what a policy denies.
    if (result == null || !hasPolicies) {
      throw new AccessControlException("Permission denied: the policies of Ranger's service " + plugin.getServiceName()
          + " could not be loaded; check " + PREFIX + "policy.rest.url, and Ranger's messages in the log");
    }
    return result;
  }
}
