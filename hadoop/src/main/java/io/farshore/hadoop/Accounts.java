package io.farshore.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.hadoop.io.MD5Hash;

/**
 * Translates between Hadoop's names of users, or of groups, and the volume's numbers. The numbers come from a table if there is one, and
 * else from the host. A name that is not there gets a number that is derived from it, and so is the same on all hosts.
 */
final class Accounts {
  /** Begins the name of a number that has no known name. */
  private static final String UNNAMED = "id-";
  /** Derived numbers lie from 2^31 to 2^32 - 3, above those of hosts and below the two that Linux reserves. */
  private static final long DERIVED_FIRST = 1L << 31;
  private static final long DERIVED_COUNT = DERIVED_FIRST - 2;
  private static final int NAME_BYTES = 1024;
  /** The derived numbers of all names that this JVM has seen. */
  private static final Map<Integer, String> DERIVED = new ConcurrentHashMap<>();

  private final int isGroup;
  private final boolean hasTable;
  private final Map<String, Integer> ids = new ConcurrentHashMap<>();
  private final Map<Integer, String> names = new ConcurrentHashMap<>();

  /** The table is a local file in the form of /etc/passwd or /etc/group, or null. */
  Accounts(boolean areGroups, String table) throws IOException {
    isGroup = areGroups ? 1 : 0;
    hasTable = table != null;
    if (hasTable) {
      readTable(table);
    }
  }

  private void readTable(String table) throws IOException {
    if (!Files.isReadable(Paths.get(table))) {
      throw new IOException("cannot read " + table + ", which fs.farshore.users or fs.farshore.groups names");
    }
    int number = 0;
    for (String line : Files.readAllLines(Paths.get(table), UTF_8)) {
      number++;
      if (line.trim().isEmpty() || line.startsWith("#")) {
        continue;
      }
      String[] fields = line.replace("\uFEFF", "").trim().split(":");
      Integer id = fields.length < 3 ? null : parse(fields[2]);
      if (id == null || ids.putIfAbsent(fields[0], id) != null) {
        throw new IOException(table + ":" + number + ": a line must begin with NAME:x:NUMBER, and have a name of its own");
      }
      names.putIfAbsent(id, fields[0]);
    }
  }

  private static Integer parse(String number) {
    return number.matches("[0-9]{1,10}") && Long.parseLong(number) < 0xffffffffL ? Integer.valueOf(Integer.parseUnsignedInt(number)) : null;
  }

  /** The number of a name that nameOf may have returned. */
  int idOf(String name) throws IOException {
    Integer unnamed = name.startsWith(UNNAMED) ? parse(name.substring(UNNAMED.length())) : null;
    return unnamed != null ? unnamed : idOfLogin(name);
  }

  /** The number of the login's user or of one of its groups. A login cannot choose its number by its name. */
  int idOfLogin(String name) throws IOException {
    Integer id = ids.get(name);
    if (id == null) {
      long found = hasTable ? -Library.ENOENT : Library.farshore_account_id(isGroup, Library.string(name));
      id = found == -Library.ENOENT ? derive(name) : (int) Library.check(found, name);
      ids.put(name, id);
    }
    return id;
  }

  private static int derive(String name) throws IOException {
    int id = (int) (DERIVED_FIRST + Long.remainderUnsigned(MD5Hash.digest(name).halfDigest(), DERIVED_COUNT));
    String other = DERIVED.putIfAbsent(id, name);
    if (other != null && !other.equals(name)) {
      throw new IOException(name + " and " + other + " get the same number; list one in fs.farshore.users or fs.farshore.groups");
    }
    return id;
  }

  String nameOf(int id) throws IOException {
    String name = DERIVED.getOrDefault(id, names.get(id));
    if (name == null) {
      byte[] bytes = new byte[NAME_BYTES];
      long length = hasTable ? -Library.ENOENT : Library.farshore_account_name(isGroup, id, bytes, bytes.length);
      String unnamed = UNNAMED + Integer.toUnsignedString(id);
      name = length == -Library.ENOENT ? unnamed : new String(bytes, 0, (int) Library.check(length, unnamed), UTF_8);
      names.put(id, name);
    }
    return name;
  }
}
