/* Preloaded into a C tor relay of a rough network. It changes cells that the relay has just read
 * from TLS, so the relay's own code refuses a circuit or never completes one. faults.rs compiles
 * this file, and shares `struct switches` with it through the file that $LAB_FAULTS names. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

/* tor-spec, "Cells". */
enum { PADDING = 0, VERSIONS = 7, CREATE2 = 10, CREATED2 = 11, FIRST_VARIABLE = 128 };
enum { FIXED_BODY_BYTES = 509, UNKNOWN_HANDSHAKE = 0xff };

struct switches {
    uint32_t refused_per_mille, loses_created; /* written by the lab */
    uint32_t creates, refused;                 /* written here */
};

/* The next byte of a link. A link begins with VERSIONS, whose circuit ID has two bytes. */
enum field { SHORT_ID, COMMAND, LENGTH_HIGH, LENGTH_LOW, HANDSHAKE_TYPE };
struct parser {
    enum field next;
    size_t skip; /* bytes before that field */
    size_t length;
};
enum { ID_BYTES = 4 };

/* OpenSSL's, declared here so that the lab needs no headers of it. */
int CRYPTO_get_ex_new_index(int class, long, void *, void *create, void *copy, void *release);
int SSL_get_fd(const void *ssl);
void *SSL_get_ex_data(const void *ssl, int index);
int SSL_set_ex_data(void *ssl, int index, void *data);

static volatile struct switches *switches;
static int (*real_read)(void *, void *, int);
static int parser_index;

static void release(void *ssl, void *parser, void *all, int index, long number, void *pointer) {
    free(parser);
}

static void initialize(void) {
    int file = open(getenv("LAB_FAULTS"), O_RDWR | O_CLOEXEC);
    switches = mmap(NULL, sizeof *switches, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    real_read = dlsym(RTLD_NEXT, "SSL_read");
    parser_index = CRYPTO_get_ex_new_index(0, 0, NULL, NULL, NULL, release);
    if (switches == MAP_FAILED || !real_read || parser_index < 0) abort();
    close(file);
    srandom(getpid());
}

static void expect(struct parser *parser, enum field next, size_t skip) {
    parser->next = next;
    parser->skip = skip;
}

static void parse(struct parser *parser, uint8_t *byte) {
    switch (parser->next) {
    case SHORT_ID:
        expect(parser, COMMAND, 1);
        break;
    case COMMAND:
        if (*byte == CREATED2 && switches->loses_created) *byte = PADDING;
        if (*byte == VERSIONS || *byte >= FIRST_VARIABLE) expect(parser, LENGTH_HIGH, 0);
        else if (*byte == CREATE2) expect(parser, HANDSHAKE_TYPE, 0);
        else expect(parser, COMMAND, FIXED_BODY_BYTES + ID_BYTES);
        break;
    case LENGTH_HIGH:
        parser->length = *byte << 8;
        expect(parser, LENGTH_LOW, 0);
        break;
    case LENGTH_LOW:
        expect(parser, COMMAND, parser->length + *byte + ID_BYTES);
        break;
    case HANDSHAKE_TYPE:
        switches->creates++;
        if (random() % 1000 < switches->refused_per_mille) {
            switches->refused++;
            *byte = UNKNOWN_HANDSHAKE;
        }
        expect(parser, COMMAND, FIXED_BODY_BYTES - 1 + ID_BYTES);
        break;
    }
}

/* Only tor's main thread reads from links. */
int SSL_read(void *ssl, void *buffer, int size) {
    if (!switches) initialize();
    struct parser *parser = SSL_get_ex_data(ssl, parser_index);
    if (!parser) {
        parser = calloc(1, sizeof *parser);
        if (!parser || !SSL_set_ex_data(ssl, parser_index, parser)) abort();
        /* A link of the public network fills its segments. On one of the lab's, Nagle's algorithm
         * would hold most cells back for a round trip. */
        setsockopt(SSL_get_fd(ssl), IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    }
    int count = real_read(ssl, buffer, size);
    size_t length = count > 0 ? count : 0, at = parser->skip;
    for (; at < length; at += 1 + parser->skip) parse(parser, (uint8_t *)buffer + at);
    parser->skip = at - length;
    return count;
}
