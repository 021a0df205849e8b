package io.farshore.hadoop;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.AclEntryScope;
import org.apache.hadoop.fs.permission.AclEntryType;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;

/** The access ACL or the default ACL of an inode. It is stored as Linux stores it, so mounts and Hadoop see the same one. */
final class PosixAcl {
  private static final int VERSION = 2;
  private static final int HEADER_BYTES = 4;
  private static final int ENTRY_BYTES = 8;
  private static final int NO_ID = -1;
  private static final int TAG_USER = 0x02;
  private static final int TAG_GROUP = 0x08;
  private static final long OWNER = key(0x01, NO_ID);
  private static final long OWNING_GROUP = key(0x04, NO_ID);
  private static final long MASK = key(0x10, NO_ID);
  private static final long OTHER = key(0x20, NO_ID);
  private static final List<Long> BASE = Arrays.asList(OWNER, OWNING_GROUP, OTHER);

  private final AclEntryScope scope;
  /** By tag and id, which is the order that Linux wants. */
  private final TreeMap<Long, FsAction> entries = new TreeMap<>();

  private PosixAcl(AclEntryScope scope) {
    this.scope = scope;
  }

  private static long key(int tag, int id) {
    return (long) tag << Integer.SIZE | Integer.toUnsignedLong(id);
  }

  private static int tag(long key) {
    return (int) (key >> Integer.SIZE);
  }

  private static boolean isNamed(long key) {
    return tag(key) == TAG_USER || tag(key) == TAG_GROUP;
  }

  private static long key(AclEntry entry, Login login) throws IOException {
    boolean hasName = entry.getName() != null && !entry.getName().isEmpty();
    if (entry.getType() == AclEntryType.USER) {
      return hasName ? key(TAG_USER, login.users.idOf(entry.getName())) : OWNER;
    }
    if (entry.getType() == AclEntryType.GROUP) {
      return hasName ? key(TAG_GROUP, login.groups.idOf(entry.getName())) : OWNING_GROUP;
    }
    if (hasName) {
      throw new IOException("Invalid ACL: the entry " + entry + " must not have a name");
    }
    return entry.getType() == AclEntryType.MASK ? MASK : OTHER;
  }

  /** The ACL that decides about access. For an inode without one, it says what the mode says. */
  static PosixAcl access(Volume volume, Inode inode) throws IOException {
    PosixAcl acl = new PosixAcl(AclEntryScope.ACCESS);
    if (!inode.hasAccessAcl() || !acl.load(volume, inode)) {
      FsPermission mode = inode.permission();
      acl.entries.put(OWNER, mode.getUserAction());
      acl.entries.put(OWNING_GROUP, mode.getGroupAction());
      acl.entries.put(OTHER, mode.getOtherAction());
    }
    return acl;
  }

  /** It is empty for an inode without one. */
  static PosixAcl defaults(Volume volume, Inode inode) throws IOException {
    PosixAcl acl = new PosixAcl(AclEntryScope.DEFAULT);
    if (inode.hasDefaultAcl()) {
      acl.load(volume, inode);
    }
    return acl;
  }

  private String attribute() {
    return scope == AclEntryScope.ACCESS ? "system.posix_acl_access" : "system.posix_acl_default";
  }

  private boolean load(Volume volume, Inode inode) throws IOException {
    byte[] value = volume.getxattr(inode, attribute());
    if (value != null) {
      ByteBuffer bytes = ByteBuffer.wrap(value, HEADER_BYTES, value.length - HEADER_BYTES).order(ByteOrder.LITTLE_ENDIAN);
      while (bytes.hasRemaining()) {
        int tag = bytes.getShort();
        FsAction action = FsAction.values()[bytes.getShort()];
        int id = bytes.getInt();
        entries.put(key(tag, tag == TAG_USER || tag == TAG_GROUP ? id : NO_ID), action);
      }
    }
    return value != null;
  }

  /** The cluster also sets the mode from an access ACL. */
  void store(Volume volume, Inode inode) throws IOException {
    if (entries.isEmpty()) {
      volume.removexattr(inode, attribute());
      return;
    }
    ByteBuffer bytes = ByteBuffer.allocate(HEADER_BYTES + entries.size() * ENTRY_BYTES).order(ByteOrder.LITTLE_ENDIAN).putInt(VERSION);
    entries.forEach((key, action) -> bytes.putShort((short) tag(key)).putShort((short) action.ordinal()).putInt(key.intValue()));
    volume.setxattr(inode, attribute(), bytes.array(), 0);
  }

  /** The first class that matches decides: the owner, a named user, the groups, the others. */
  boolean allows(Login login, Inode inode, FsAction wanted) throws IOException {
    if (inode.uid == login.uid) {
      return entries.get(OWNER).implies(wanted);
    }
    FsAction mask = entries.getOrDefault(MASK, FsAction.ALL);
    FsAction named = entries.get(key(TAG_USER, login.uid));
    if (named != null) {
      return named.and(mask).implies(wanted);
    }
    boolean isMember = false;
    for (Map.Entry<Long, FsAction> group : entries.subMap(OWNING_GROUP, MASK).entrySet()) {
      if (login.isMember(group.getKey() == OWNING_GROUP ? inode.gid : group.getKey().intValue())) {
        isMember = true;
        if (group.getValue().and(mask).implies(wanted)) {
          return true;
        }
      }
    }
    return !isMember && entries.get(OTHER).implies(wanted);
  }

  /** The entries for an AclStatus. It leaves out those that the mode shows. */
  List<AclEntry> describe(Login login) throws IOException {
    List<AclEntry> described = new ArrayList<>();
    for (Map.Entry<Long, FsAction> entry : entries.entrySet()) {
      long key = entry.getKey();
      if (scope == AclEntryScope.ACCESS && !isNamed(key) && !(key == OWNING_GROUP && entries.containsKey(MASK))) {
        continue;
      }
      AclEntry.Builder builder = new AclEntry.Builder().setScope(scope).setPermission(entry.getValue());
      if (key < OWNING_GROUP) {
        builder.setType(AclEntryType.USER).setName(isNamed(key) ? login.users.nameOf((int) key) : null);
      } else if (key < MASK) {
        builder.setType(AclEntryType.GROUP).setName(isNamed(key) ? login.groups.nameOf((int) key) : null);
      } else {
        builder.setType(key == MASK ? AclEntryType.MASK : AclEntryType.OTHER);
      }
      described.add(builder.build());
    }
    return described;
  }

  /** Removes all that a mode cannot say. */
  void strip() {
    entries.keySet().retainAll(scope == AclEntryScope.ACCESS ? BASE : Collections.emptyList());
  }

  /** How the entries of a specification change an ACL. */
  enum Edit { MODIFY, REMOVE, REPLACE }

  /**
   * Applies those entries of the specification that have this ACL's scope, and returns whether there are any. As setfacl does, it computes
   * the mask unless that is given, and completes a default ACL from the access ACL.
   */
  boolean apply(Edit edit, List<AclEntry> specification, PosixAcl access, Login login) throws IOException {
    Map<Long, FsAction> given = new HashMap<>();
    for (AclEntry entry : specification) {
      if (entry.getScope() != scope) {
        continue;
      }
      if (given.containsKey(key(entry, login)) || edit != Edit.REMOVE && entry.getPermission() == null) {
        throw new IOException("Invalid ACL: the entry " + entry + " is repeated, or has no permissions");
      }
      given.put(key(entry, login), entry.getPermission());
    }
    if (given.isEmpty()) {
      return false;
    }
    if (edit == Edit.REPLACE) {
      entries.clear();
    }
    if (edit == Edit.REMOVE) {
      entries.keySet().removeAll(given.keySet());
    } else {
      entries.putAll(given);
    }
    if (scope == AclEntryScope.DEFAULT && !entries.isEmpty()) {
      BASE.forEach(key -> entries.putIfAbsent(key, access.entries.get(key)));
    }
    complete(given.containsKey(MASK));
    return true;
  }

  private void complete(boolean isMaskGiven) throws IOException {
    if ((scope == AclEntryScope.ACCESS || !entries.isEmpty()) && !entries.keySet().containsAll(BASE)) {
      throw new IOException("Invalid ACL: the entries of the user, the group and the others are required");
    }
    boolean hasNames = entries.keySet().stream().anyMatch(PosixAcl::isNamed);
    if (isMaskGiven && hasNames && !entries.containsKey(MASK)) {
      throw new IOException("Invalid ACL: the mask is required while a user or a group is named");
    }
    if (!isMaskGiven && (hasNames || entries.containsKey(MASK))) {
      entries.put(MASK, entries.subMap(OWNER, false, MASK, false).values().stream().reduce(FsAction.NONE, FsAction::or));
    }
  }
}
