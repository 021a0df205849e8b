/*
 * The C interface of Farshore's client library, libfarshore_capi.so.
 *
 * It works on inodes, as a kernel does, and checks no permissions: the caller does that, and the cluster enforces the token.
 *
 * - A call returns a number that is not negative, or else an errno value with a minus sign. farshore_last_error then has the message.
 *   After -EIO it is unknown whether a change has happened.
 * - Calls block, and any thread may make them. A process must ignore SIGPIPE, and must not use the library after fork(2).
 * - Clients and open files are numbers that are never reused. One that was closed gives -EBADF.
 * - Strings end with a zero byte. A pointer that is NULL gives -EINVAL, unless the function says what it means.
 * - A function that fills `buffer` returns the length of its result, adds no zero byte, and fails with -ERANGE if `capacity` is less.
 * - A panic inside the library gives -EIO.
 */
#ifndef FARSHORE_H
#define FARSHORE_H

#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define FARSHORE_ROOT 1

/* Bits of farshore_stat.flags: the inode has an access ACL, a default ACL. */
#define FARSHORE_ACCESS_ACL 8
#define FARSHORE_DEFAULT_ACL 16

typedef struct {
  uint64_t inode;
  uint64_t version; /* grows with each committed change */
  uint64_t size;
  int64_t atime_ms;
  int64_t mtime_ms;
  uint32_t mode; /* with the bits of S_IFMT */
  uint32_t uid;
  uint32_t gid;
  uint32_t flags;
} farshore_stat;

typedef struct {
  farshore_stat stat;
  char name[256];
} farshore_entry;

/* The message of this thread's last failed call, in UTF-8. It is valid until the thread's next call. */
const char *farshore_last_error(void);

/*
 * Connects to the volume at `url`, which is farshore://HOST:PORT,HOST:PORT/VOLUME or the volume's name, and returns a client.
 * `options` has lines of the form KEY=VALUE, with these keys:
 *
 *   region, cache-group, name      a name
 *   consistency                    close-to-open or region
 *   read-only, background-jobs     true or false
 *   timeout                        milliseconds, for connecting and for each call
 *   cache-dir                      directories, with colons between them
 *   cache-size                     bytes
 *   metadata-cache                 a number of files; with 0 every open asks the cluster
 *   staging-dir, encryption-key    a path
 *   group-sharing                  true for a member of the cache group, false for a client that only reads from it
 *   group-listen, group-weight     IP:PORT, and a number
 */
int64_t farshore_connect(const char *url, const char *token_file, const char *options);
/* Commits all written data, and ends the client and its open files. */
int64_t farshore_disconnect(int64_t client);
/* Returns 1 if the token may only create and append, and else 0. */
int64_t farshore_only_appends(int64_t client);
/* Fills in the used and the free bytes. A quota on the root limits both. */
int64_t farshore_space(int64_t client, uint64_t used_and_free[2]);

/* Names. With `current`, a lookup shows every change that was acknowledged in any region before it. */
int64_t farshore_lookup(int64_t client, uint64_t parent, const char *name, int32_t current, farshore_stat *stat);
/* Returns how many entries it has filled in: those after the name `after`, or from the first if that is empty. */
int64_t farshore_readdir(int64_t client, uint64_t inode, const char *after, farshore_entry *entries, uint32_t count, int32_t *has_more);
int64_t farshore_readlink(int64_t client, uint64_t inode, uint8_t *buffer, uint32_t capacity);
int64_t farshore_mkdir(int64_t client, uint64_t parent, const char *name, uint32_t mode, uint32_t uid, uint32_t gid, farshore_stat *stat);
int64_t farshore_unlink(int64_t client, uint64_t parent, const char *name);
int64_t farshore_rmdir(int64_t client, uint64_t parent, const char *name);
/* Removes all that it can of the tree at `path`, name by name, and returns the first error. */
int64_t farshore_remove_tree(int64_t client, const char *path);
/* Renames in one step. Without `replace`, it fails with -EEXIST if the new name exists. Between zones it can fail with -EXDEV. */
int64_t farshore_rename(int64_t client, uint64_t parent, const char *name, uint64_t new_parent, const char *new_name, int32_t replace);

/* Attributes. farshore_setattr leaves those as they are whose argument is negative. */
int64_t farshore_getattr(int64_t client, uint64_t inode, farshore_stat *stat);
int64_t farshore_setattr(int64_t client, uint64_t inode, int64_t mode, int64_t uid, int64_t gid, int64_t size, int64_t atime_ms,
                         int64_t mtime_ms);

/* Extended attributes, with the names, ACLs and flags of Linux. A result is at least as new as `version`. */
int64_t farshore_getxattr(int64_t client, uint64_t inode, uint64_t version, const char *name, uint8_t *buffer, uint32_t capacity);
/* Each name is followed by a zero byte. */
int64_t farshore_listxattr(int64_t client, uint64_t inode, uint64_t version, uint8_t *buffer, uint32_t capacity);
int64_t farshore_setxattr(int64_t client, uint64_t inode, const char *name, const uint8_t *value, uint32_t length, int32_t flags);
int64_t farshore_removexattr(int64_t client, uint64_t inode, const char *name);

/* Files. If a failover loses a change that the client has seen, calls on its open files fail with -ESTALE. */
#define FARSHORE_READ 0
#define FARSHORE_WRITE 1
#define FARSHORE_APPEND 2 /* each write goes to the end, whatever its offset is */

/* Creates a file that must not exist, and returns it open for writing. */
int64_t farshore_create(int64_t client, uint64_t parent, const char *name, uint32_t mode, uint32_t uid, uint32_t gid);
/* Returns an open file, which shows all that any client has synced before this call. */
int64_t farshore_open(int64_t client, uint64_t inode, int32_t access, farshore_stat *stat);
/* Returns the number of bytes. It is less than `length` only at the end of the file, or if that is above 16 MiB. */
int64_t farshore_read(int64_t file, uint64_t offset, uint8_t *buffer, uint32_t length);
/* Writes all bytes into the client's buffer. It may return the error of an earlier write. */
int64_t farshore_write(int64_t file, uint64_t offset, const uint8_t *data, uint32_t length);
/* Puts the first `length` bytes of `source` at `offset` of `target`. The files share the blocks, unless the volume cannot do that. */
int64_t farshore_copy(int64_t source, uint64_t length, int64_t target, uint64_t offset);
/* Uploads and commits the written data. */
int64_t farshore_fsync(int64_t file);
/* Does the same, and ends the file even if that fails. */
int64_t farshore_close(int64_t file);

/* This host's users, or with `is_group` its groups. Both functions fail with -ENOENT if there is none. */
int64_t farshore_account_id(int32_t is_group, const char *name);
int64_t farshore_account_name(int32_t is_group, uint32_t id, uint8_t *buffer, uint32_t capacity);

#ifdef __cplusplus
}
#endif

#endif
