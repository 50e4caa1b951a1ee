// The client of `network` and `unpipelined`. It speaks RESP, gRPC and PostgreSQL's protocol, so that all servers face a
// client of the same weight.
//
//     load REQUEST ADDRESS PORT,... CLIENTS SECONDS [KEYS [RATE]]
//         prints the latency of each request in milliseconds, one a line
//     load serve ADDRESS PORT
//         replies OK to everything at once, for one client at a time
//
// Each client has a connection to one of the ports, and sends its next request when it has a reply. The SECONDS begin
// when all clients have had their first reply, which is not measured. Every later request that overlaps those seconds
// is measured to its end, under the full load. An unexpected reply is an error.
//
// With a RATE, that many requests are due each second, and any idle client sends the next one. A latency counts from
// when its request was due, so it includes the whole of a stall. SIGTERM ends such a run early.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

enum { CLIENTS_MAX = 1000, BUFFER_BYTES = 4096, SAMPLES_MAX = 1 << 26, PORTS_MAX = 9, TIMEOUT_SECONDS = 30 };

// Keys have 16 bytes, and values 64.
#define KEY "key:%012u"
#define VALUE "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"
#define RESP_SET "*3\r\n$3\r\nSET\r\n$16\r\n" KEY "\r\n$64\r\n" VALUE "\r\n"
#define RESP_VALUE "$64\r\n" VALUE "\r\n"

static const struct request {
    const char *name;
    enum { RESP, GRPC, POSTGRES } protocol;
    // The request in RESP, a protocol buffer or the parameter of a statement, with KEY in the place of the key.
    const char *format;
    // In RESP the whole reply, and otherwise a part of it.
    const char *reply;
    // The path of the gRPC method, or the SQL statement.
    const char *method;
    // Whether the reply is followed by WAITAOF.
    bool waits;
} REQUESTS[] = {
    {"get", RESP, "*2\r\n$3\r\nGET\r\n$16\r\n" KEY "\r\n", RESP_VALUE, NULL, false},
    {"eval", RESP, "*4\r\n$4\r\nEVAL\r\n$33\r\nreturn redis.call('GET', KEYS[1])\r\n$1\r\n1\r\n$16\r\n" KEY "\r\n",
     RESP_VALUE, NULL, false},
    {"set", RESP, RESP_SET, "+OK\r\n", NULL, false},
    {"set-waitaof", RESP, RESP_SET, "+OK\r\n", NULL, true},
    // A RangeRequest is linearizable unless it says otherwise.
    {"range", GRPC, "\x0a\x10" KEY, VALUE, "/etcdserverpb.KV/Range", false},
    {"put", GRPC, "\x0a\x10" KEY "\x12\x40" VALUE, "", "/etcdserverpb.KV/Put", false},
    {"select", POSTGRES, KEY, VALUE, "SELECT value FROM strings WHERE key = $1", false},
    {"upsert", POSTGRES, KEY, "INSERT 0 1",
     "INSERT INTO strings VALUES ($1, '" VALUE "') ON CONFLICT (key) DO UPDATE SET value = excluded.value", false},
};

static struct client {
    int socket;
    uint32_t replies;
    double began;
    // Whether the server owes a reply to WAITAOF, and whether the expected part of another reply has come.
    bool waiting, has_message;
    size_t filled;
    uint8_t input[BUFFER_BYTES];
} clients[CLIENTS_MAX];

static const struct request *request;
static unsigned keys = 1000;
static float samples[SAMPLES_MAX];
static int measured;
static volatile sig_atomic_t is_stopped;

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void send_all(int socket, const void *bytes, size_t length) {
    if (send(socket, bytes, length, MSG_NOSIGNAL) != (ssize_t)length) err(1, "send");
}

static void read_more(struct client *client) {
    ssize_t length = read(client->socket, client->input + client->filled, BUFFER_BYTES - client->filled);
    if (length <= 0) errx(1, "the connection was closed, or a reply is too long");
    client->filled += length;
}

// RESP

// A Redis replica reports what it has synced when it is asked, and otherwise once a second. WAITAOF asks once, and if
// the question arrives together with the write, the replica answers before it syncs. So WAITAOF is sent after the reply
// to SET, not in a pipeline with it, and the first client asks again every millisecond, which helps all clients.
static void send_waitaof(struct client *client) {
    char bytes[64];
    int length = sprintf(bytes, "*4\r\n$7\r\nWAITAOF\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n%d\r\n", client == clients);
    send_all(client->socket, bytes, length);
    client->waiting = true;
}

// Returns whether the input completes the request.
static bool take_resp(struct client *client) {
    const char *expected = client->waiting ? "*2\r\n:#\r\n:#\r\n" : request->reply;
    size_t length = strlen(expected), filled = client->filled;
    for (size_t at = 0; at < filled; at++) {
        if (at == length || (expected[at] != '#' && expected[at] != client->input[at])) {
            errx(1, "the reply is %.*s", (int)filled, client->input);
        }
    }
    if (filled < length) return false;
    client->filled = 0;
    if (request->waits && (!client->waiting || memchr(client->input, '0', length))) {
        send_waitaof(client);
        return false;
    }
    client->waiting = false;
    return true;
}

// gRPC, with as much of HTTP/2 (RFC 9113) and HPACK (RFC 7541) as one small call at a time needs

enum { FRAME_HEADER_BYTES = 9, MESSAGE_HEADER_BYTES = 5, FIRST_WINDOW = 65535 };
enum { DATA = 0, HEADERS = 1, RST_STREAM = 3, SETTINGS = 4, PING = 6, GOAWAY = 7, WINDOW_UPDATE = 8 };
enum { END_STREAM = 1, ACK = 1, END_HEADERS = 4 };

// Writes a frame, and returns its end.
static uint8_t *put_frame(uint8_t *to, int type, int flags, uint32_t stream, const void *payload, size_t length) {
    uint8_t header[FRAME_HEADER_BYTES] = {0, length >> 8, length, type, flags, stream >> 24, stream >> 16, stream >> 8,
                                          stream};
    return mempcpy(mempcpy(to, header, sizeof header), payload, length);
}

static void send_frame(struct client *client, int type, int flags, const void *payload, size_t length) {
    uint8_t bytes[BUFFER_BYTES];
    send_all(client->socket, bytes, put_frame(bytes, type, flags, 0, payload, length) - bytes);
}

static void open_grpc(struct client *client) {
    const char *preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    uint32_t window = htonl(INT32_MAX - FIRST_WINDOW);
    send_all(client->socket, preface, strlen(preface));
    send_frame(client, SETTINGS, 0, "", 0);
    send_frame(client, WINDOW_UPDATE, 0, &window, sizeof window);
}

// The headers are POST, http, :path, :authority, content-type and te. The first call adds the last four to the
// server's table, and later calls name them by their index, as those of a gRPC library do.
static void send_grpc(struct client *client, const char *message, uint8_t length) {
    char headers[128] = "\x83\x86\xc1\xc0\xbf\xbe";
    if (client->replies == 0) {
        sprintf(headers + 2, "\x44%c%s\x41\4etcd\x5f\20application/grpc\x40\2te\10trailers",
                (int)strlen(request->method), request->method);
    }
    uint8_t data[MESSAGE_HEADER_BYTES + UINT8_MAX] = {0, 0, 0, 0, length}, bytes[BUFFER_BYTES];
    memcpy(data + MESSAGE_HEADER_BYTES, message, length);
    uint32_t stream = 2 * client->replies + 1;
    uint8_t *end = put_frame(bytes, HEADERS, END_HEADERS, stream, headers, strlen(headers));
    end = put_frame(end, DATA, END_STREAM, stream, data, MESSAGE_HEADER_BYTES + length);
    send_all(client->socket, bytes, end - bytes);
    client->has_message = false;
}

// Returns whether the input completes the call. A call that fails ends without a message.
static bool take_grpc(struct client *client) {
    bool ended = false;
    uint8_t *frame = client->input, *end = frame + client->filled;
    while (end - frame >= FRAME_HEADER_BYTES) {
        uint8_t type = frame[3], flags = frame[4], *payload = frame + FRAME_HEADER_BYTES;
        int length = frame[0] << 16 | frame[1] << 8 | frame[2];
        if (end - payload < length) break;
        if (type == RST_STREAM || type == GOAWAY) errx(1, "the server refused the call");
        if (type == SETTINGS && !(flags & ACK)) send_frame(client, SETTINGS, ACK, "", 0);
        if (type == PING && !(flags & ACK)) send_frame(client, PING, ACK, payload, length);
        if (type == DATA && memmem(payload, length, request->reply, strlen(request->reply))) client->has_message = true;
        if (type == HEADERS && (flags & END_STREAM)) ended = true;
        frame = payload + length;
    }
    client->filled = end - frame;
    memmove(client->input, frame, client->filled);
    if (ended && !client->has_message) errx(1, "%s failed, or found no value", request->method);
    return ended;
}

// PostgreSQL, with a prepared statement and no password

enum { PROTOCOL_3 = 3 << 16, TYPE_AND_LENGTH_BYTES = 5 };

// Writes a message, and returns its end. The first message of a connection has no type.
static uint8_t *put_message(uint8_t *to, char type, const void *body, size_t length) {
    uint32_t size = htonl(sizeof size + length);
    if (type) *to++ = type;
    return mempcpy(mempcpy(to, &size, sizeof size), body, length);
}

// Reads up to the server's ReadyForQuery, if the input has it.
static bool take_messages(struct client *client) {
    bool is_ready = false;
    uint8_t *message = client->input, *end = message + client->filled;
    while (end - message >= TYPE_AND_LENGTH_BYTES) {
        int length = 1 + (message[1] << 24 | message[2] << 16 | message[3] << 8 | message[4]);
        if (end - message < length) break;
        if (message[0] == 'E') errx(1, "PostgreSQL refuses the connection, or %s", request->method);
        if (memmem(message, length, request->reply, strlen(request->reply))) client->has_message = true;
        is_ready = message[0] == 'Z';
        message += length;
    }
    client->filled = end - message;
    memmove(client->input, message, client->filled);
    return is_ready;
}

static void open_postgres(struct client *client) {
    struct { uint32_t version; char settings[sizeof "user\0postgres\0"]; } __attribute__((packed)) startup = {
        htonl(PROTOCOL_3), "user\0postgres\0"};
    uint8_t bytes[BUFFER_BYTES];
    send_all(client->socket, bytes, put_message(bytes, 0, &startup, sizeof startup) - bytes);
    do read_more(client);
    while (!take_messages(client));
}

// The first call prepares the statement `s`. Each call binds the key to it, runs it and commits.
static void send_postgres(struct client *client, const char *key, uint8_t length) {
    uint8_t body[BUFFER_BYTES], bytes[BUFFER_BYTES], *end = bytes;
    if (client->replies == 0) {
        end = put_message(end, 'P', body, sprintf((char *)body, "s%c%s%c%c%c", 0, request->method, 0, 0, 0));
    }
    const uint8_t before_key[] = {0, 's', 0, 0, 0, 0, 1, 0, 0, 0, length};
    uint8_t *body_end = mempcpy(mempcpy(mempcpy(body, before_key, sizeof before_key), key, length), "\0", 2);
    end = put_message(end, 'B', body, body_end - body);
    end = put_message(end, 'E', "\0\0\0\0", 5);
    end = put_message(end, 'S', "", 0);
    send_all(client->socket, bytes, end - bytes);
    client->has_message = false;
}

// Returns whether the input completes the call.
static bool take_postgres(struct client *client) {
    bool ended = take_messages(client);
    if (ended && !client->has_message) errx(1, "%s found no row", request->method);
    return ended;
}

// The load

static void send_request(struct client *client) {
    static unsigned sent;
    char bytes[UINT8_MAX];
    int length = sprintf(bytes, request->format, sent++ % keys);
    if (request->protocol == GRPC) send_grpc(client, bytes, length);
    else if (request->protocol == POSTGRES) send_postgres(client, bytes, length);
    else send_all(client->socket, bytes, length);
}

static bool receive(struct client *client) {
    read_more(client);
    if (request->protocol == GRPC) return take_grpc(client);
    return request->protocol == POSTGRES ? take_postgres(client) : take_resp(client);
}

static void open_client(struct client *client, struct sockaddr_in address, int poll) {
    client->socket = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(client->socket, (struct sockaddr *)&address, sizeof address) < 0) err(1, "connect");
    setsockopt(client->socket, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    epoll_ctl(poll, EPOLL_CTL_ADD, client->socket, &(struct epoll_event){EPOLLIN, {client}});
    if (request->protocol == GRPC) open_grpc(client);
    if (request->protocol == POSTGRES) open_postgres(client);
}

static void record(const struct client *client, double time) {
    if (measured == SAMPLES_MAX) errx(1, "more than %d requests", SAMPLES_MAX);
    samples[measured++] = (time - client->began) * 1000;
}

static void run_closed_loop(int poll, int count, double seconds) {
    int started = 0, finished = 0;
    for (int n = 0; n < count; n++) send_request(&clients[n]);
    double end = 0, limit = now() + seconds + TIMEOUT_SECONDS;
    while (finished < count) {
        struct epoll_event events[CLIENTS_MAX];
        int ready = epoll_wait(poll, events, count, 1000);
        if (now() > limit) errx(1, "a request got no reply");
        for (int n = 0; n < ready; n++) {
            struct client *client = events[n].data.ptr;
            if (!receive(client)) continue;
            double time = now();
            if (client->began < end) {
                record(client, time);
                finished += time >= end;
            }
            if (client->replies++ == 0 && ++started == count) end = time + seconds;
            client->began = time;
            send_request(client);
        }
    }
}

static void stop(int number) {
    is_stopped = number;
}

static void run_at_rate(int poll, int count, double seconds, double rate) {
    // The idle clients are a queue, so that all ports get their share.
    struct client *idle[CLIENTS_MAX];
    uint64_t first = 0, last = 0;
    for (int n = 0; n < count; n++) idle[last++] = &clients[n];
    double due = now(), end = due + seconds, answered = due;
    signal(SIGTERM, stop);
    while (due < end || last - first < (uint64_t)count) {
        double time = now();
        if (is_stopped && time < end) end = time;
        if (time > answered + TIMEOUT_SECONDS) errx(1, "a request got no reply");
        for (; due <= time && due < end && first < last; due += 1 / rate) {
            struct client *client = idle[first++ % count];
            client->began = due;
            send_request(client);
        }
        double wait = due < end && first < last ? due - time : 1;
        struct timespec timeout = {wait, (wait - (time_t)wait) * 1e9};
        struct epoll_event events[CLIENTS_MAX];
        int ready = epoll_pwait2(poll, events, count, &timeout, NULL);
        for (int n = 0; n < ready; n++) {
            struct client *client = events[n].data.ptr;
            if (!receive(client)) continue;
            answered = now();
            if (client->replies++ > 0) record(client, answered);
            idle[last++ % count] = client;
        }
    }
}

// Connects the clients to the ports in turn. Returns the epoll instance that watches them.
static int open_clients(struct sockaddr_in address, char *list, int count) {
    int ports[PORTS_MAX], found = 0, poll = epoll_create1(0);
    for (char *port; (port = strsep(&list, ","));) {
        if (found == PORTS_MAX) errx(2, "there can be at most %d ports", PORTS_MAX);
        ports[found++] = atoi(port);
    }
    for (int n = 0; n < count; n++) {
        address.sin_port = htons(ports[n % found]);
        open_client(&clients[n], address, poll);
    }
    return poll;
}

static _Noreturn void serve(struct sockaddr_in address) {
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) < 0 || listen(listener, 1) < 0) err(1, "listen");
    puts("listening");
    fflush(stdout);
    for (;;) {
        char bytes[BUFFER_BYTES];
        int link = accept(listener, NULL, NULL);
        if (link < 0) err(1, "accept");
        while (read(link, bytes, sizeof bytes) > 0) send(link, "+OK\r\n", 5, MSG_NOSIGNAL);
        close(link);
    }
}

int main(int count, char **words) {
    const char *usage = "usage: load REQUEST ADDRESS PORT,... CLIENTS SECONDS [KEYS [RATE]], or load serve ADDRESS PORT";
    struct sockaddr_in address = {.sin_family = AF_INET};
    if (count < 4 || inet_pton(AF_INET, words[2], &address.sin_addr) != 1) errx(2, "%s", usage);
    address.sin_port = htons(atoi(words[3]));
    if (!strcmp(words[1], "serve")) serve(address);
    for (size_t n = 0; n < sizeof REQUESTS / sizeof *REQUESTS; n++) {
        if (!strcmp(words[1], REQUESTS[n].name)) request = &REQUESTS[n];
    }
    if (!request || count < 6 || count > 8 || atof(words[5]) <= 0) errx(2, "%s", usage);
    for (int n = 6; n < count; n++) {
        if (atoi(words[n]) < 1) errx(2, "KEYS and RATE must be at least 1");
    }
    if (atoi(words[4]) < 1 || atoi(words[4]) > CLIENTS_MAX) errx(2, "there can be 1 to %d clients", CLIENTS_MAX);
    if (count > 6) keys = atoi(words[6]);
    int connections = atoi(words[4]), poll = open_clients(address, words[3], connections);
    if (count > 7) run_at_rate(poll, connections, atof(words[5]), atof(words[7]));
    else run_closed_loop(poll, connections, atof(words[5]));
    for (int n = 0; n < measured; n++) printf("%.4f\n", samples[n]);
}
