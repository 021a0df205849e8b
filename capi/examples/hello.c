/* Writes a file into a volume, and prints the root's names and the file: hello VOLUME TOKEN_FILE */
#include <farshore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

static int64_t check(int64_t result) {
  if (result < 0) {
    fprintf(stderr, "%s\n", farshore_last_error());
    exit(1);
  }
  return result;
}

int main(int argc, char **argv) {
  if (argc != 3) {
    fprintf(stderr, "usage: hello VOLUME TOKEN_FILE\n");
    return 2;
  }
  signal(SIGPIPE, SIG_IGN);
  int64_t client = check(farshore_connect(argv[1], argv[2], "background-jobs=false"));
  int64_t file = check(farshore_create(client, FARSHORE_ROOT, "hello", 0644, 0, 0));
  check(farshore_write(file, 0, (const uint8_t *)"from C", 6));
  check(farshore_close(file));

  farshore_entry entries[16];
  int32_t has_more;
  int64_t count = check(farshore_readdir(client, FARSHORE_ROOT, "", entries, 16, &has_more));
  for (int64_t at = 0; at < count; at++) {
    printf("%s %o\n", entries[at].name, (unsigned)entries[at].stat.mode);
  }

  farshore_stat stat;
  uint8_t text[16];
  check(farshore_lookup(client, FARSHORE_ROOT, "hello", 1, &stat));
  file = check(farshore_open(client, stat.inode, FARSHORE_READ, &stat));
  printf("%.*s\n", (int)check(farshore_read(file, 0, text, sizeof text)), (const char *)text);
  check(farshore_close(file));
  check(farshore_disconnect(client));
  return 0;
}
