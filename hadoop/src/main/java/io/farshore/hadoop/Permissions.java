package io.farshore.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Deque;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.security.AccessControlException;

/**
 * Checks a login's accesses by the rules of HDFS: the superuser passes, then Ranger's policies decide, and then modes and ACLs. The checks
 * run in this JVM, so they bind only programs that do not go around them. The cluster enforces the token.
 */
final class Permissions {
  private final Volume volume;
  private final Login login;
  /** Null without Ranger. */
  private final Policies policies;

  Permissions(Volume volume, Login login, Policies policies) {
    this.volume = volume;
    this.login = login;
    this.policies = policies;
  }

  /** Resolves a path that the login may traverse. As in a NameNode with Ranger, only a policy that denies forbids that. */
  ResolvedPath resolve(String text, boolean followsLast) throws IOException {
    ResolvedPath path = new ResolvedPath(volume, text, followsLast);
    if (login.isSuperuser()) {
      return path;
    }
    if (policies == null) {
      checkSearch(path);
    } else if (policies.decide(login, path.lastDirectory(), FsAction.EXECUTE) == Policies.Verdict.DENY) {
      throw denied(path.lastDirectory(), FsAction.EXECUTE, "a policy of Ranger denies it");
    }
    return path;
  }

  /** Checks an access to an inode on the path or below it. */
  void check(ResolvedPath path, Inode inode, FsAction action) throws IOException {
    if (login.isSuperuser()) {
      return;
    }
    if (policies != null) {
      Policies.Verdict verdict = policies.decide(login, inode, action);
      if (verdict == Policies.Verdict.ALLOW) {
        return;
      }
      if (verdict == Policies.Verdict.DENY || !policies.fallsBack()) {
        throw denied(inode, action, verdict == Policies.Verdict.DENY ? "a policy of Ranger denies it" : "no policy of Ranger allows it");
      }
      checkSearch(path);
    }
    checkMode(inode, action);
  }

  void checkOwner(Inode inode) throws IOException {
    if (inode.uid != login.uid && !login.isSuperuser()) {
      throw new AccessControlException("Permission denied: user=" + login.name + " is not the owner of inode=" + inode.path);
    }
  }

  void checkSuperuser(String what) throws AccessControlException {
    if (!login.isSuperuser()) {
      throw new AccessControlException("Permission denied: user=" + login.name + " is not the superuser, who alone may " + what);
    }
  }

  /** Checks that the login may remove or replace the name at the end of the path. */
  void checkRemove(ResolvedPath path) throws IOException {
    check(path, path.parent(), FsAction.WRITE);
    checkSticky(path.parent(), path.inode());
  }

  /** Checks that the login may empty the directory at the end of the path. It needs all permissions on each directory that has entries. */
  void checkRemoveBelow(ResolvedPath path) throws IOException {
    if (login.isSuperuser()) {
      return;
    }
    Deque<Inode> directories = new ArrayDeque<>(Collections.singleton(path.inode()));
    while (!directories.isEmpty()) {
      Inode directory = directories.pop();
      RemoteIterator<Inode> entries = volume.list(directory);
      try {
        if (entries.hasNext()) {
          check(path, directory, FsAction.ALL);
        }
        while (entries.hasNext()) {
          Inode entry = entries.next();
          checkSticky(directory, entry);
          if (entry.isDirectory()) {
            directories.push(entry);
          }
        }
      } catch (FileNotFoundException removedMeanwhile) {
        continue;
      }
    }
  }

  private void checkSticky(Inode directory, Inode entry) throws IOException {
    if (directory.permission().getStickyBit() && directory.uid != login.uid && entry.uid != login.uid && !login.isSuperuser()) {
      throw denied(entry, FsAction.WRITE, "its directory has the sticky bit");
    }
  }

  private void checkSearch(ResolvedPath path) throws IOException {
    for (Inode directory : path.searched) {
      checkMode(directory, FsAction.EXECUTE);
    }
  }

  private void checkMode(Inode inode, FsAction action) throws IOException {
    if (!PosixAcl.access(volume, inode).allows(login, inode, action)) {
      String owner = login.users.nameOf(inode.uid) + ":" + login.groups.nameOf(inode.gid);
      throw denied(inode, action, "it is " + owner + ":" + inode.permission() + (inode.hasAccessAcl() ? "+" : ""));
    }
  }

  private AccessControlException denied(Inode inode, FsAction action, String why) {
    return new AccessControlException("Permission denied: user=" + login.name + ", access=" + action + ", inode=" + inode.path
        + ": " + why);
  }
}
