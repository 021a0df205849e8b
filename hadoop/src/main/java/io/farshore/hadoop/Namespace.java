package io.farshore.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.apache.hadoop.HadoopIllegalArgumentException;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;

/** Creates, renames, joins and removes files and directories at absolute paths, by the rules of HDFS. */
final class Namespace {
  /** How often a creation begins again, because another client has made or removed one of its names meanwhile. */
  private static final int RETRIES_MAX = 16;
  /** What the owner may always do with a parent that a creation makes: write and search. */
  private static final int PARENT_BITS = 0300;

  private final Volume volume;
  private final Login login;
  private final Permissions permissions;

  Namespace(Volume volume, Login login, Permissions permissions) {
    this.volume = volume;
    this.login = login;
    this.permissions = permissions;
  }

  /** A default ACL takes the place of the umask. */
  private static int mode(FsPermission permission, Inode parent) {
    return (parent.hasDefaultAcl() ? permission.getUnmasked() : permission).toShort();
  }

  /** Returns the parent of the path. Makes it and its ancestors if they are missing; returns null if another client was faster. */
  private Inode makeParents(ResolvedPath path, FsPermission permission) throws IOException {
    Inode parent = path.ancestor();
    List<String> names = new ArrayList<>(path.missing);
    try {
      for (String name : names.subList(0, Math.max(names.size() - 1, 0))) {
        parent = volume.mkdir(parent, name, mode(permission, parent) | PARENT_BITS, login.uid);
      }
      return parent;
    } catch (FileAlreadyExistsException e) {
      return null;
    }
  }

  private static IOException contended(String path) {
    return new IOException("cannot create " + path + ", because other clients keep changing the names on its way");
  }

  /** The permission has its masked and its unmasked form. */
  void mkdirs(String text, FsPermission permission) throws IOException {
    // Each race that is lost on a parent leaves one level less to make.
    for (int attempt = 0; attempt <= RETRIES_MAX + text.split("/").length; attempt++) {
      ResolvedPath path = permissions.resolve(text, true);
      if (path.isDirectory()) {
        return;
      }
      if (path.exists()) {
        throw new FileAlreadyExistsException("Path is not a directory: " + text);
      }
      permissions.check(path, path.ancestor(), FsAction.WRITE);
      Inode parent = makeParents(path, permission);
      try {
        if (parent != null) {
          volume.mkdir(parent, path.name(), mode(permission, parent), login.uid);
          return;
        }
      } catch (FileAlreadyExistsException madeMeanwhile) {
        continue;
      }
    }
    throw contended(text);
  }

  /**
   * Creates a file, and its parents unless their permission is null. An overwritten file is replaced by a new inode, so its readers keep
   * the old content, and a writer that still has it open cannot write into the new one.
   */
  OpenFile create(String text, FsPermission permission, FsPermission ofParents, boolean overwrite) throws IOException {
    for (int attempt = 0; attempt <= RETRIES_MAX + text.split("/").length; attempt++) {
      ResolvedPath path = permissions.resolve(text, true);
      if (path.isDirectory() || path.exists() && !overwrite) {
        throw new FileAlreadyExistsException(text + " already exists" + (path.isDirectory() ? " as a directory" : ""));
      }
      permissions.check(path, path.ancestor(), FsAction.WRITE);
      if (path.exists()) {
        permissions.check(path, path.inode(), FsAction.WRITE);
        permissions.checkRemove(path);
        remove(path, false);
      }
      Inode parent = ofParents == null ? path.parent() : makeParents(path, ofParents);
      try {
        if (parent != null) {
          return volume.create(parent, path.name(), mode(permission, parent), login.uid);
        }
      } catch (FileAlreadyExistsException madeMeanwhile) {
        continue;
      }
    }
    throw contended(text);
  }

  /** The file at a path, if the login may access it. */
  Inode file(String text, FsAction action) throws IOException {
    ResolvedPath path = permissions.resolve(text, true);
    permissions.check(path, path.file(), action);
    return path.file();
  }

  void truncate(String path, long length) throws IOException {
    Inode file = file(path, FsAction.WRITE);
    if (length < 0 || length > file.size) {
      throw new HadoopIllegalArgumentException("Cannot truncate " + path + " of " + file.size + " bytes to " + length);
    }
    volume.truncate(file, length);
  }

  boolean delete(String text, boolean recursive) throws IOException {
    ResolvedPath path = permissions.resolve(text, false);
    if (path.isRoot() && !recursive && volume.list(path.inode()).hasNext()) {
      throw new PathIsNotEmptyDirectoryException(text);
    }
    if (!path.exists() || path.isRoot()) {
      return false;
    }
    permissions.checkRemove(path);
    if (recursive && path.isDirectory()) {
      permissions.checkRemoveBelow(path);
    }
    return remove(path, recursive);
  }

  /** Returns false if another client has removed the name first. */
  private boolean remove(ResolvedPath path, boolean recursive) throws IOException {
    try {
      if (recursive && path.isDirectory()) {
        volume.removeTree(path.inode());
      } else {
        volume.remove(path.parent(), path.inode());
      }
      return true;
    } catch (FileNotFoundException e) {
      return false;
    }
  }

  /** The rename of FileSystem, which moves into a directory that exists, and answers most refusals with false. */
  boolean renameOrMoveInto(String source, String target) throws IOException {
    ResolvedPath from = permissions.resolve(source, false);
    if (!from.exists() || from.isRoot()) {
      return false;
    }
    boolean movesInto = permissions.resolve(target, true).isDirectory();
    ResolvedPath to = permissions.resolve(movesInto ? target + '/' + from.name() : target, false);
    if (to.exists()) {
      return to.inode().path.equals(from.inode().path);
    }
    if (from.isDirectory() && to.passesThrough(from.inode())) {
      return false;
    }
    try {
      rename(from, to, false);
      return true;
    } catch (FileNotFoundException | FileAlreadyExistsException | ParentNotDirectoryException e) {
      return false;
    }
  }

  /** The rename of FileContext. It replaces a file or an empty directory in the same step. */
  void rename(String source, String target, boolean overwrite) throws IOException {
    ResolvedPath from = permissions.resolve(source, false);
    ResolvedPath to = permissions.resolve(target, false);
    Inode moved = from.inode();
    if (from.isRoot() || to.isRoot()) {
      throw new IOException("cannot rename " + source + " to " + target + ", because one of them is the root");
    }
    if (to.exists() && to.inode().number == moved.number) {
      throw new FileAlreadyExistsException("The source " + source + " and the destination " + target + " are the same");
    }
    if (to.exists() && to.isDirectory() != moved.isDirectory()) {
      throw new IOException("The source " + source + " and the destination " + target + " must both be directories, or both files");
    }
    if (moved.isDirectory() && to.passesThrough(moved)) {
      throw new IOException("cannot rename " + source + " to " + target + ", which is inside it");
    }
    rename(from, to, overwrite);
  }

  private void rename(ResolvedPath from, ResolvedPath to, boolean overwrite) throws IOException {
    permissions.checkRemove(from);
    permissions.check(to, to.parent(), FsAction.WRITE);
    if (to.exists() && overwrite) {
      permissions.checkRemove(to);
    }
    if (JobOutput.includes(from.inode())) {
      new JobOutput(volume).move(from.parent(), from.inode(), to.parent(), to.name(), overwrite);
    } else {
      volume.rename(from.parent(), from.name(), to.parent(), to.name(), overwrite);
    }
  }

  /** Appends the sources to the target as metadata, and then removes them. No source is removed before the target has all bytes. */
  void concat(String target, List<String> sources) throws IOException {
    if (sources.isEmpty()) {
      throw new HadoopIllegalArgumentException("concat needs at least one source");
    }
    if (volume.onlyAppends()) {
      throw new AccessControlException("concat removes its sources, which a token that only appends does not allow");
    }
    Inode file = file(target, FsAction.WRITE);
    Set<Long> seen = new HashSet<>(Collections.singleton(file.number));
    List<ResolvedPath> parts = new ArrayList<>();
    for (String source : sources) {
      ResolvedPath part = permissions.resolve(source, false);
      if (part.file().isSymlink() || !seen.add(part.file().number)) {
        throw new HadoopIllegalArgumentException("the source " + source + " is the target, a symbolic link, or given twice");
      }
      permissions.check(part, part.file(), FsAction.READ);
      permissions.checkRemove(part);
      parts.add(part);
    }
    appendAll(file, parts);
    for (ResolvedPath part : parts) {
      try {
        remove(part, false);
      } catch (IOException e) {
        throw new IOException(target + " has the bytes of all sources, but some of those remain: " + e.getMessage(), e);
      }
    }
  }

  private void appendAll(Inode file, List<ResolvedPath> parts) throws IOException {
    try (OpenFile target = volume.open(file, OpenFile.Access.WRITE)) {
      long offset = target.sizeAtOpen;
      try {
        for (ResolvedPath part : parts) {
          try (OpenFile source = volume.open(part.file(), OpenFile.Access.READ)) {
            target.copy(source, offset);
            offset += source.sizeAtOpen;
          }
        }
        target.sync();
      } catch (IOException e) {
        try {
          volume.truncate(file, target.sizeAtOpen);
        } catch (IOException second) {
          e.addSuppressed(second);
        }
        throw e;
      }
    }
  }
}
