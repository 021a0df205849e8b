package io.farshore.hadoop;

import java.io.IOException;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.hadoop.HadoopIllegalArgumentException;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.AclStatus;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;

/** Reads and changes owners, modes, times, ACLs and extended attributes at absolute paths, by the rules of HDFS. */
final class Attributes {
  private static final String USER = "user.";
  private static final String TRUSTED = "trusted.";
  private static final int XATTR_CREATE = 1;
  private static final int XATTR_REPLACE = 2;
  private static final int SET_GID = 02000;

  private final Volume volume;
  private final Login login;
  private final Permissions permissions;

  Attributes(Volume volume, Login login, Permissions permissions) {
    this.volume = volume;
    this.login = login;
    this.permissions = permissions;
  }

  private Inode owned(String path) throws IOException {
    Inode inode = permissions.resolve(path, true).inode();
    permissions.checkOwner(inode);
    return inode;
  }

  Inode accessible(String text, FsAction action) throws IOException {
    ResolvedPath path = permissions.resolve(text, true);
    permissions.check(path, path.inode(), action);
    return path.inode();
  }

  /** A directory keeps its set-group-id bit, which Hadoop cannot see. */
  void setPermission(String path, FsPermission permission) throws IOException {
    Inode inode = owned(path);
    volume.chmod(inode, permission.toShort() | (inode.isDirectory() ? inode.mode & SET_GID : 0));
  }

  void setOwner(String path, String user, String group) throws IOException {
    if (user == null && group == null) {
      throw new HadoopIllegalArgumentException("name a user or a group");
    }
    Inode inode = owned(path);
    int uid = user == null ? inode.uid : login.users.idOf(user);
    int gid = group == null ? inode.gid : login.groups.idOf(group);
    if (uid != inode.uid) {
      permissions.checkSuperuser("change the owner of " + path);
    }
    if (gid != inode.gid && !login.isMember(gid)) {
      permissions.checkSuperuser("give " + path + " to a group of others");
    }
    volume.chown(inode, user == null ? Volume.KEEP : Integer.toUnsignedLong(uid),
        group == null ? Volume.KEEP : Integer.toUnsignedLong(gid));
  }

  void setTimes(String path, long atimeMs, long mtimeMs) throws IOException {
    volume.setTimes(accessible(path, FsAction.WRITE), atimeMs, mtimeMs);
  }

  AclStatus getAcl(String path) throws IOException {
    Inode inode = permissions.resolve(path, true).inode();
    return new AclStatus.Builder().owner(login.users.nameOf(inode.uid)).group(login.groups.nameOf(inode.gid))
        .stickyBit(inode.permission().getStickyBit()).setPermission(inode.permission())
        .addEntries(PosixAcl.access(volume, inode).describe(login)).addEntries(PosixAcl.defaults(volume, inode).describe(login)).build();
  }

  void editAcl(String path, PosixAcl.Edit edit, List<AclEntry> specification) throws IOException {
    Inode inode = owned(path);
    PosixAcl access = PosixAcl.access(volume, inode);
    PosixAcl defaults = PosixAcl.defaults(volume, inode);
    boolean changesAccess = access.apply(edit, specification, access, login);
    boolean changesDefaults = defaults.apply(edit, specification, access, login);
    if (changesDefaults && edit != PosixAcl.Edit.REMOVE && !inode.isDirectory()) {
      throw new IOException("Invalid ACL: only directories may have a default ACL, and " + path + " is none");
    }
    if (changesAccess) {
      access.store(volume, inode);
    }
    if (changesDefaults && inode.isDirectory()) {
      defaults.store(volume, inode);
    }
  }

  void removeAcl(String path, boolean onlyDefault) throws IOException {
    Inode inode = owned(path);
    if (inode.hasDefaultAcl()) {
      strip(PosixAcl.defaults(volume, inode), inode);
    }
    if (inode.hasAccessAcl() && !onlyDefault) {
      strip(PosixAcl.access(volume, inode), inode);
    }
  }

  private void strip(PosixAcl acl, Inode inode) throws IOException {
    acl.strip();
    acl.store(volume, inode);
  }

  /** Returns the name with its namespace in lower case, if the login may use that namespace. */
  private String checkedName(String name) throws IOException {
    int end = name.indexOf('.') + 1;
    String namespace = name.substring(0, end).toLowerCase(Locale.ROOT);
    if (end == name.length() || !namespace.equals(USER) && !namespace.equals(TRUSTED)) {
      throw new HadoopIllegalArgumentException("the name of an extended attribute must be user.NAME or trusted.NAME, not " + name);
    }
    if (namespace.equals(TRUSTED)) {
      permissions.checkSuperuser("use " + name);
    }
    return namespace + name.substring(end);
  }

  private Inode withWritableXattrs(String path) throws IOException {
    Inode inode = permissions.resolve(path, true).inode();
    return inode.isDirectory() && inode.permission().getStickyBit() ? owned(path) : accessible(path, FsAction.WRITE);
  }

  void setXattr(String path, String name, byte[] value, EnumSet<XAttrSetFlag> flags) throws IOException {
    if (flags == null || flags.isEmpty()) {
      throw new HadoopIllegalArgumentException("give the flag CREATE, REPLACE or both");
    }
    int mode = flags.size() > 1 ? 0 : flags.contains(XAttrSetFlag.CREATE) ? XATTR_CREATE : XATTR_REPLACE;
    volume.setxattr(withWritableXattrs(path), checkedName(name), value == null ? new byte[0] : value, mode);
  }

  void removeXattr(String path, String name) throws IOException {
    volume.removexattr(withWritableXattrs(path), checkedName(name));
  }

  /** With null for the names, it returns all attributes that the login may see. */
  Map<String, byte[]> getXattrs(String path, List<String> names) throws IOException {
    Inode inode = accessible(path, FsAction.READ);
    Map<String, byte[]> values = new LinkedHashMap<>();
    for (String name : names == null ? visibleNames(inode) : names) {
      byte[] value = volume.getxattr(inode, checkedName(name));
      if (value != null) {
        values.put(name, value);
      } else if (names != null) {
        throw new IOException(path + " has no extended attribute " + name);
      }
    }
    return values;
  }

  List<String> listXattrs(String path) throws IOException {
    return visibleNames(accessible(path, FsAction.READ));
  }

  private List<String> visibleNames(Inode inode) throws IOException {
    List<String> names = new ArrayList<>(volume.listxattr(inode));
    names.removeIf(name -> !name.startsWith(USER) && !(name.startsWith(TRUSTED) && login.isSuperuser()));
    return names;
  }
}
