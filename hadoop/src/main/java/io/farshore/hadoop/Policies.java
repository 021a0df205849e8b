package io.farshore.hadoop;

import java.io.IOException;
import org.apache.hadoop.fs.permission.FsAction;

/** Rules that come before modes and ACLs. This interface keeps Ranger's classes optional. */
interface Policies {
  /** What the policies say about an access. */
  enum Verdict { ALLOW, DENY, UNDECIDED }

  Verdict decide(Login login, Inode inode, FsAction action) throws IOException;

  /** Whether modes and ACLs decide what the policies leave undecided. Otherwise that is denied. */
  boolean fallsBack();
}
