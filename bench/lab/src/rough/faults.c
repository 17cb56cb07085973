/* Preloaded into a C tor relay of a rough network. It changes cells that the relay has just read
 * from TLS, so the relay's own code refuses a circuit, never completes one, or gets its CREATE2 late
 * while all other cells pass. faults.rs compiles this file, and shares `struct switches` with it
 * through the file that $LAB_FAULTS names. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

/* tor-spec, "Cells". */
enum { PADDING = 0, VERSIONS = 7, CREATE2 = 10, CREATED2 = 11, FIRST_VARIABLE = 128 };
enum { ID_BYTES = 4, FIXED_BODY_BYTES = 509, CELL_BYTES = ID_BYTES + 1 + FIXED_BODY_BYTES };
enum { UNKNOWN_HANDSHAKE = 0xff };

struct switches {
    uint32_t refused_per_mille, loses_created, create_delay_ms; /* written by the lab */
    uint32_t creates, refused;                                  /* written here */
};

/* A CREATE2 that the relay has read as PADDING, and reads again when it is due. */
struct held_cell {
    struct held_cell *next;
    uint64_t due_ms;
    size_t filled, given;
    uint8_t bytes[CELL_BYTES];
};

/* The next byte of a link. A link begins with VERSIONS, whose circuit ID has two bytes. */
enum field { SHORT_ID, ID, COMMAND, LENGTH_HIGH, LENGTH_LOW, HANDSHAKE_TYPE, HELD_BODY };
struct parser {
    enum field next;
    size_t skip; /* bytes before that field */
    size_t length;
    uint8_t id[ID_BYTES];
    size_t id_length;
    struct held_cell *first, *last;
    struct event *timer; /* runs while cells are held */
    int socket;
};

/* libevent's, declared here for the same reason as OpenSSL's. */
enum { EV_READ = 0x02, EV_PERSIST = 0x10 };
struct event *event_new(void *base, int socket, short kind, void (*)(int, short, void *), void *);
int event_add(struct event *event, const struct timeval *timeout);
int event_del(struct event *event);
void event_free(struct event *event);
void event_base_active_by_fd(void *base, int socket, short kind);

/* OpenSSL's, declared here so that the lab needs no headers of it. */
int CRYPTO_get_ex_new_index(int class, long, void *, void *create, void *copy, void *release);
int SSL_get_fd(const void *ssl);
void *SSL_get_ex_data(const void *ssl, int index);
int SSL_set_ex_data(void *ssl, int index, void *data);

static volatile struct switches *switches;
static int (*real_read)(void *, void *, int);
static int parser_index;
static void *event_base;

int event_base_loop(void *base, int flags) {
    int (*real_loop)(void *, int) = dlsym(RTLD_NEXT, "event_base_loop");
    event_base = base;
    return real_loop(base, flags);
}

static void forget_first(struct parser *parser) {
    struct held_cell *cell = parser->first;
    parser->first = cell->next;
    free(cell);
}

static void release(void *ssl, void *data, void *all, int index, long number, void *pointer) {
    struct parser *parser = data;
    if (!parser) return;
    if (parser->timer) event_free(parser->timer);
    while (parser->first) forget_first(parser);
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

static uint64_t now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000ull + now.tv_nsec / 1000000;
}

static int has_due_cell(const struct parser *parser) {
    return parser->first && parser->first->due_ms <= now_ms();
}

/* Has the relay read a link on which a held cell is due. */
static void wake_reader(int unused, short kind, void *data) {
    struct parser *parser = data;
    if (has_due_cell(parser)) event_base_active_by_fd(event_base, parser->socket, EV_READ);
    if (!parser->first) event_del(parser->timer);
}

/* Begins to copy the CREATE2 whose command was just read. */
static void hold(struct parser *parser) {
    struct held_cell *cell = calloc(1, sizeof *cell);
    if (!parser->timer) parser->timer = event_new(event_base, -1, EV_PERSIST, wake_reader, parser);
    if (!cell || !parser->timer) abort();
    cell->due_ms = now_ms() + switches->create_delay_ms;
    memcpy(cell->bytes, parser->id, ID_BYTES);
    cell->bytes[ID_BYTES] = CREATE2;
    cell->filled = ID_BYTES + 1;
    if (parser->first) {
        parser->last->next = cell;
    } else {
        parser->first = cell;
        event_add(parser->timer, &(struct timeval){.tv_usec = 10000});
    }
    parser->last = cell;
}

/* Copies the first held cell to `buffer`, as far as it fits. */
static int give_held(struct parser *parser, void *buffer, size_t size) {
    struct held_cell *cell = parser->first;
    size_t count = CELL_BYTES - cell->given < size ? CELL_BYTES - cell->given : size;
    memcpy(buffer, cell->bytes + cell->given, count);
    cell->given += count;
    if (cell->given == CELL_BYTES) forget_first(parser);
    return count;
}

/* As at a full queue of handshakes, a refusal comes at once and only the other answers wait. */
static void parse_create(struct parser *parser, uint8_t *command) {
    switches->creates++;
    if (random() % 1000 < switches->refused_per_mille) {
        switches->refused++;
        expect(parser, HANDSHAKE_TYPE, 0);
    } else if (switches->create_delay_ms) {
        hold(parser);
        *command = PADDING;
        expect(parser, HELD_BODY, 0);
    } else {
        expect(parser, ID, FIXED_BODY_BYTES);
    }
}

static void parse(struct parser *parser, uint8_t *byte) {
    switch (parser->next) {
    case SHORT_ID:
        expect(parser, COMMAND, 1);
        break;
    case ID:
        parser->id[parser->id_length++] = *byte;
        parser->id_length %= ID_BYTES;
        expect(parser, parser->id_length ? ID : COMMAND, 0);
        break;
    case COMMAND:
        if (*byte == CREATED2 && switches->loses_created) *byte = PADDING;
        if (*byte == VERSIONS || *byte >= FIRST_VARIABLE) expect(parser, LENGTH_HIGH, 0);
        else if (*byte == CREATE2) parse_create(parser, byte);
        else expect(parser, ID, FIXED_BODY_BYTES);
        break;
    case LENGTH_HIGH:
        parser->length = *byte << 8;
        expect(parser, LENGTH_LOW, 0);
        break;
    case LENGTH_LOW:
        expect(parser, ID, parser->length + *byte);
        break;
    case HANDSHAKE_TYPE:
        *byte = UNKNOWN_HANDSHAKE;
        expect(parser, ID, FIXED_BODY_BYTES - 1);
        break;
    case HELD_BODY:
        parser->last->bytes[parser->last->filled++] = *byte;
        expect(parser, parser->last->filled == CELL_BYTES ? ID : HELD_BODY, 0);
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
        parser->socket = SSL_get_fd(ssl);
        /* A link of the public network fills its segments. On one of the lab's, Nagle's algorithm
         * would hold most cells back for a round trip. */
        setsockopt(parser->socket, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    }
    if (size > 0 && has_due_cell(parser)) {
        if (parser->next == ID && !parser->id_length && !parser->skip)
            return give_held(parser, buffer, size);
        /* A held cell fits only between two others, so no read may pass the end of this one. */
        size_t step = parser->skip ? parser->skip : 1;
        if (step < (size_t)size) size = step;
    }
    int count = real_read(ssl, buffer, size);
    size_t length = count > 0 ? count : 0, at = parser->skip;
    for (; at < length; at += 1 + parser->skip) parse(parser, (uint8_t *)buffer + at);
    parser->skip = at - length;
    return count;
}
