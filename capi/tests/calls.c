/*
 * Uses every function, field, constant and option of the header: calls VOLUME TOKEN_FILE KEY_FILE REGION
 *
 * A compiled program must run with a later library, so this also asserts the types and the layouts. It needs a new, encrypted volume.
 */
#define _POSIX_C_SOURCE 200809L
#include <errno.h>
#include <farshore.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define FUNCTION(name, ...) _Static_assert(_Generic(&name, int64_t (*)(__VA_ARGS__): 1, default: 0), #name " has another type")
#define FIELD(of, name, offset, pointer) \
  _Static_assert(offsetof(of, name) == offset && _Generic(&((of *)0)->name, pointer: 1, default: 0), #of "." #name " has changed")

_Static_assert(_Generic(&farshore_last_error, const char *(*)(void): 1, default: 0), "farshore_last_error has another type");
FUNCTION(farshore_connect, const char *, const char *, const char *);
FUNCTION(farshore_disconnect, int64_t);
FUNCTION(farshore_only_appends, int64_t);
FUNCTION(farshore_space, int64_t, uint64_t *);
FUNCTION(farshore_lookup, int64_t, uint64_t, const char *, int32_t, farshore_stat *);
FUNCTION(farshore_readdir, int64_t, uint64_t, const char *, farshore_entry *, uint32_t, int32_t *);
FUNCTION(farshore_readlink, int64_t, uint64_t, uint8_t *, uint32_t);
FUNCTION(farshore_mkdir, int64_t, uint64_t, const char *, uint32_t, uint32_t, uint32_t, farshore_stat *);
FUNCTION(farshore_unlink, int64_t, uint64_t, const char *);
FUNCTION(farshore_rmdir, int64_t, uint64_t, const char *);
FUNCTION(farshore_remove_tree, int64_t, const char *);
FUNCTION(farshore_rename, int64_t, uint64_t, const char *, uint64_t, const char *, int32_t);
FUNCTION(farshore_getattr, int64_t, uint64_t, farshore_stat *);
FUNCTION(farshore_setattr, int64_t, uint64_t, int64_t, int64_t, int64_t, int64_t, int64_t, int64_t);
FUNCTION(farshore_getxattr, int64_t, uint64_t, uint64_t, const char *, uint8_t *, uint32_t);
FUNCTION(farshore_listxattr, int64_t, uint64_t, uint64_t, uint8_t *, uint32_t);
FUNCTION(farshore_setxattr, int64_t, uint64_t, const char *, const uint8_t *, uint32_t, int32_t);
FUNCTION(farshore_removexattr, int64_t, uint64_t, const char *);
FUNCTION(farshore_create, int64_t, uint64_t, const char *, uint32_t, uint32_t, uint32_t);
FUNCTION(farshore_open, int64_t, uint64_t, int32_t, farshore_stat *);
FUNCTION(farshore_read, int64_t, uint64_t, uint8_t *, uint32_t);
FUNCTION(farshore_write, int64_t, uint64_t, const uint8_t *, uint32_t);
FUNCTION(farshore_copy, int64_t, uint64_t, int64_t, uint64_t);
FUNCTION(farshore_fsync, int64_t);
FUNCTION(farshore_close, int64_t);
FUNCTION(farshore_account_id, int32_t, const char *);
FUNCTION(farshore_account_name, int32_t, uint32_t, uint8_t *, uint32_t);

/* The caller allocates these structs, so they cannot grow either. */
_Static_assert(sizeof(farshore_stat) == 56, "farshore_stat has another size");
FIELD(farshore_stat, inode, 0, uint64_t *);
FIELD(farshore_stat, version, 8, uint64_t *);
FIELD(farshore_stat, size, 16, uint64_t *);
FIELD(farshore_stat, atime_ms, 24, int64_t *);
FIELD(farshore_stat, mtime_ms, 32, int64_t *);
FIELD(farshore_stat, mode, 40, uint32_t *);
FIELD(farshore_stat, uid, 44, uint32_t *);
FIELD(farshore_stat, gid, 48, uint32_t *);
FIELD(farshore_stat, flags, 52, uint32_t *);
_Static_assert(sizeof(farshore_entry) == 312, "farshore_entry has another size");
FIELD(farshore_entry, stat, 0, farshore_stat *);
FIELD(farshore_entry, name, 56, char (*)[256]);

_Static_assert(FARSHORE_ROOT == 1, "FARSHORE_ROOT has changed");
_Static_assert(FARSHORE_ACCESS_ACL == 8 && FARSHORE_DEFAULT_ACL == 16, "a bit of farshore_stat.flags has changed");
_Static_assert(FARSHORE_READ == 0 && FARSHORE_WRITE == 1 && FARSHORE_APPEND == 2, "a kind of access has changed");

#define EXPECT(condition) expect(condition, #condition, __LINE__)
#define BYTES(text) (const uint8_t *)text, sizeof text - 1

static void expect(int holds, const char *condition, int line) {
  if (!holds) {
    fprintf(stderr, "calls.c:%d: %s does not hold; the last error was: %s\n", line, condition, farshore_last_error());
    exit(1);
  }
}

static farshore_stat lookup(int64_t client, uint64_t parent, const char *name) {
  /* A library whose struct has grown overwrites what follows it. */
  struct {
    farshore_stat stat;
    uint64_t after;
  } guarded = {.after = 0x0123456789abcdef};
  EXPECT(farshore_lookup(client, parent, name, 1, &guarded.stat) >= 0);
  EXPECT(guarded.after == 0x0123456789abcdef);
  return guarded.stat;
}

static void use_files(int64_t client, uint64_t directory) {
  uint8_t text[32];
  int64_t file = farshore_create(client, directory, "a", 0640, 7, 8);
  EXPECT(file >= 0 && farshore_create(client, directory, "a", 0640, 7, 8) == -EEXIST && strlen(farshore_last_error()) > 0);
  EXPECT(farshore_write(file, 0, BYTES("one ...")) >= 0 && farshore_fsync(file) >= 0 && farshore_close(file) >= 0);
  EXPECT(farshore_close(file) == -EBADF);

  farshore_stat stat = lookup(client, directory, "a");
  EXPECT(stat.size == 7 && stat.mode == 0100640 && stat.uid == 7 && stat.gid == 8);
  file = farshore_open(client, stat.inode, FARSHORE_WRITE, &stat);
  EXPECT(farshore_write(file, 4, BYTES("two")) >= 0 && farshore_close(file) >= 0);
  file = farshore_open(client, stat.inode, FARSHORE_APPEND, &stat);
  EXPECT(farshore_write(file, 0, BYTES(" three")) >= 0 && farshore_close(file) >= 0);
  file = farshore_open(client, stat.inode, FARSHORE_READ, &stat);
  EXPECT(stat.size == 13 && farshore_read(file, 4, text, sizeof text) == 9 && memcmp(text, "two three", 9) == 0);

  int64_t copy = farshore_create(client, directory, "b", 0600, 0, 0);
  EXPECT(farshore_copy(file, 3, copy, 2) >= 0 && farshore_close(copy) >= 0 && farshore_close(file) >= 0);
  copy = farshore_open(client, lookup(client, directory, "b").inode, FARSHORE_READ, &stat);
  EXPECT(farshore_read(copy, 0, text, sizeof text) == 5 && memcmp(text, "\0\0one", 5) == 0 && farshore_close(copy) >= 0);
}

static void use_attributes(int64_t client, uint64_t directory) {
  /* Linux's form of user::rwx, user:7:r--, group::r--, mask::r--, other::---. */
  static const uint8_t acl[] = {2, 0, 0, 0, 1, 0, 7, 0, 255, 255, 255, 255, 2, 0, 4, 0, 7, 0, 0, 0, 4, 0, 4, 0, 255, 255, 255, 255,
                                16, 0, 4, 0, 255, 255, 255, 255, 32, 0, 0, 0, 255, 255, 255, 255};
  uint8_t text[64];
  farshore_stat before = lookup(client, directory, "a"), stat;
  uint64_t inode = before.inode;
  EXPECT(farshore_setattr(client, inode, 0604, 9, -1, 3, 1000, 2000) >= 0 && farshore_getattr(client, inode, &stat) >= 0);
  EXPECT(stat.inode == inode && stat.version > before.version && stat.size == 3 && stat.atime_ms == 1000 && stat.mtime_ms == 2000);
  EXPECT(stat.mode == 0100604 && stat.uid == 9 && stat.gid == 8);

  EXPECT(farshore_setxattr(client, inode, "user.k", BYTES("value"), 1) >= 0);
  EXPECT(farshore_setxattr(client, inode, "user.k", BYTES("other"), 1) == -EEXIST);
  uint64_t version = lookup(client, directory, "a").version;
  EXPECT(farshore_getxattr(client, inode, version, "user.k", text, sizeof text) == 5 && memcmp(text, "value", 5) == 0);
  EXPECT(farshore_getxattr(client, inode, version, "user.k", text, 4) == -ERANGE);
  EXPECT(farshore_listxattr(client, inode, version, text, sizeof text) == 7 && memcmp(text, "user.k", 7) == 0);
  EXPECT(farshore_removexattr(client, inode, "user.k") >= 0 && farshore_removexattr(client, inode, "user.k") == -ENODATA);

  EXPECT(farshore_setxattr(client, directory, "system.posix_acl_access", acl, sizeof acl, 0) >= 0);
  EXPECT((lookup(client, FARSHORE_ROOT, "c").flags & (FARSHORE_ACCESS_ACL | FARSHORE_DEFAULT_ACL)) == FARSHORE_ACCESS_ACL);
  EXPECT(farshore_setxattr(client, directory, "system.posix_acl_default", acl, sizeof acl, 0) >= 0);
  EXPECT((lookup(client, FARSHORE_ROOT, "c").flags & FARSHORE_DEFAULT_ACL) != 0);
  EXPECT(farshore_readlink(client, inode, text, sizeof text) == -EINVAL);
}

static void use_names(int64_t client, uint64_t directory) {
  farshore_stat stat;
  farshore_entry entries[2];
  int32_t has_more;
  EXPECT(farshore_mkdir(client, directory, "d", 0700, 0, 0, &stat) >= 0);
  EXPECT(farshore_readdir(client, directory, "", entries, 2, &has_more) == 2 && has_more);
  EXPECT(strcmp(entries[0].name, "a") == 0 && strcmp(entries[1].name, "b") == 0 && entries[1].stat.size == 5);
  EXPECT(farshore_readdir(client, directory, "b", entries, 2, &has_more) == 1 && !has_more && entries[0].stat.inode == stat.inode);

  EXPECT(farshore_rename(client, directory, "a", directory, "b", 0) == -EEXIST);
  EXPECT(farshore_rename(client, directory, "a", directory, "b", 1) >= 0);
  EXPECT(farshore_rename(client, directory, "b", stat.inode, "e", 0) >= 0 && farshore_rmdir(client, directory, "d") == -ENOTEMPTY);
  EXPECT(farshore_unlink(client, stat.inode, "e") >= 0 && farshore_rmdir(client, directory, "d") >= 0);
  EXPECT(farshore_mkdir(client, directory, "f", 0700, 0, 0, &stat) >= 0 && farshore_remove_tree(client, "/c") >= 0);
  EXPECT(farshore_lookup(client, FARSHORE_ROOT, "c", 0, &stat) == -ENOENT);
}

int main(int argc, char **argv) {
  char options[8192];
  uint8_t name[16];
  uint64_t space[2];
  farshore_stat top;
  if (argc != 5) {
    fprintf(stderr, "usage: calls VOLUME TOKEN_FILE KEY_FILE REGION\n");
    return 2;
  }
  signal(SIGPIPE, SIG_IGN);
  snprintf(options, sizeof options,
           "encryption-key=%s\nregion=%s\nname=calls\nconsistency=close-to-open\nread-only=false\nbackground-jobs=false\n"
           "timeout=300000\ncache-dir=c-cache-1:c-cache-2\ncache-size=100000000\nstaging-dir=c-staging\n"
           "cache-group=c\ngroup-sharing=true\ngroup-listen=127.0.0.1:0\ngroup-weight=2",
           argv[3], argv[4]);
  int64_t client = farshore_connect(argv[1], argv[2], options);
  EXPECT(client >= 0 && farshore_only_appends(client) == 0);
  EXPECT(farshore_space(client, space) >= 0 && space[1] > space[0]);
  EXPECT(farshore_mkdir(client, FARSHORE_ROOT, "c", 0750, 5, 6, &top) >= 0 && top.mode == 040750 && top.uid == 5 && top.gid == 6);
  use_files(client, top.inode);
  use_attributes(client, top.inode);
  use_names(client, top.inode);
  EXPECT(farshore_disconnect(client) >= 0 && farshore_only_appends(client) == -EBADF);

  snprintf(options, sizeof options, "encryption-key=%s\nregion=%s\nconsistency=region\nread-only=true\ntimeout=300000", argv[3], argv[4]);
  client = farshore_connect(argv[1], argv[2], options);
  EXPECT(client >= 0 && farshore_mkdir(client, FARSHORE_ROOT, "c", 0750, 0, 0, &top) == -EROFS && farshore_disconnect(client) >= 0);

  EXPECT(farshore_account_id(0, "root") == 0 && farshore_account_id(1, "no such group") == -ENOENT);
  EXPECT(farshore_account_name(0, 0, name, sizeof name) == 4 && memcmp(name, "root", 4) == 0);
  puts("all holds");
  return 0;
}
