package io.farshore.hadoop;

import java.io.IOException;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.conf.Configuration;

/** The keys fs.farshore.KEY of a configuration, for one volume. A key fs.farshore.volume.VOLUME.KEY takes precedence. */
final class Settings {
  private static final String PREFIX = "fs.farshore.";
  private static final String PER_VOLUME = "volume.";
  /** Keys that farshore_connect takes as they are. */
  private static final List<String> OF_CLIENT = Arrays.asList("region", "consistency", "read-only", "background-jobs", "cache-dir",
      "metadata-cache", "staging-dir", "encryption-key", "cache-group", "group-sharing", "group-listen", "group-weight");
  private static final List<String> OTHERS = Arrays.asList("token", "nodes", "timeout", "cache-size", "block-size", "users", "groups",
      "superuser", "supergroup", "ranger-service", "impl", "impl.disable.cache");
  private static final long DEFAULT_BLOCK_SIZE = 128 << 20;

  private final Configuration conf;
  private final String volume;

  Settings(Configuration conf, String volume) throws IOException {
    this.conf = conf;
    this.volume = volume;
    String own = PER_VOLUME + volume + '.';
    for (String key : conf.getPropsWithPrefix(PREFIX).keySet()) {
      String name = key.startsWith(own) ? key.substring(own.length()) : key;
      if (!name.startsWith(PER_VOLUME) && !OF_CLIENT.contains(name) && !OTHERS.contains(name)) {
        throw new IOException("there is no key " + PREFIX + key + "; docs/access/HADOOP.md lists the keys");
      }
    }
  }

  /** The key that counts for a name. */
  String key(String name) {
    String own = PREFIX + PER_VOLUME + volume + '.' + name;
    return conf.get(own) != null ? own : PREFIX + name;
  }

  /** Returns the fallback for a key that is missing or empty. */
  String get(String name, String fallback) {
    String value = conf.getTrimmed(key(name), "");
    return value.isEmpty() ? fallback : value;
  }

  String url() {
    String nodes = get("nodes", null);
    return nodes == null ? volume : "farshore://" + nodes + '/' + volume;
  }

  String tokenFile() throws IOException {
    String file = get("token", System.getenv("FARSHORE_TOKEN"));
    if (file == null) {
      throw new IOException("no token for the volume " + volume + "; set " + key("token") + " to a file of `farshore token create`");
    }
    return file;
  }

  long blockSize() throws IOException {
    long size = bytes("block-size", DEFAULT_BLOCK_SIZE);
    if (size <= 0) {
      throw new IOException(key("block-size") + " must be positive");
    }
    return size;
  }

  /** The options of farshore_connect. */
  String clientOptions() throws IOException {
    StringBuilder options = new StringBuilder("name=hadoop\n");
    for (String name : OF_CLIENT) {
      if (get(name, null) != null) {
        options.append(name).append('=').append(get(name, null)).append('\n');
      }
    }
    if (get("cache-size", null) != null) {
      options.append("cache-size=").append(bytes("cache-size", 0)).append('\n');
    }
    if (get("timeout", null) != null) {
      try {
        options.append("timeout=").append(conf.getTimeDuration(key("timeout"), 0, TimeUnit.SECONDS, TimeUnit.MILLISECONDS));
      } catch (NumberFormatException e) {
        throw new IOException(key("timeout") + " must be a duration such as 90s or 5m", e);
      }
    }
    return options.toString();
  }

  private long bytes(String name, long fallback) throws IOException {
    try {
      return get(name, null) == null ? fallback : conf.getLongBytes(key(name), fallback);
    } catch (IllegalArgumentException e) {
      throw new IOException(key(name) + " must be a size such as 128m or 10g", e);
    }
  }
}
