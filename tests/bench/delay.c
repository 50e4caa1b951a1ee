// The network of `tests/bench/network`: carries IPv4 packets between TUN devices, each after the same delay.
//
//     delay DEVICE...
//
// It creates the devices. The nth gets the packets whose destination address ends in n, counted from 1. Each line of
// input sets the one-way delay in microseconds, and is echoed. The end of the input ends the program.

#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { DEVICES_MAX = 8, PACKETS_MAX = 4096, MTU = 9000, HEADER_BYTES = 20, NANOS_PER_SECOND = 1000000000 };

// The packets in transit are those from `sent` to `received`, modulo PACKETS_MAX. They are due in that order.
static struct packet {
    int64_t due;
    ssize_t length;
    uint8_t bytes[MTU];
} packets[PACKETS_MAX];
static uint64_t sent, received;

// The standard input, and then the devices.
static struct pollfd inputs[1 + DEVICES_MAX] = {{STDIN_FILENO, POLLIN, 0}};
static int devices;

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (int64_t)time.tv_sec * NANOS_PER_SECOND + time.tv_nsec;
}

static int create_device(const char *name) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(request.ifr_name, IFNAMSIZ, "%s", name);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (device < 0 || ioctl(device, TUNSETIFF, &request) < 0) err(1, "cannot create %s with /dev/net/tun", name);
    return device;
}

static void receive(int device, int64_t delay) {
    // A silent drop would be measured as the latency of a server.
    if (received - sent == PACKETS_MAX) errx(1, "more than %d packets are in transit", PACKETS_MAX);
    struct packet *packet = &packets[received % PACKETS_MAX];
    packet->length = read(device, packet->bytes, MTU);
    packet->due = now() + delay;
    if (packet->length >= HEADER_BYTES && packet->bytes[0] >> 4 == 4) received++;
}

static void send_due(void) {
    for (; sent < received && packets[sent % PACKETS_MAX].due <= now(); sent++) {
        const struct packet *packet = &packets[sent % PACKETS_MAX];
        int to = packet->bytes[HEADER_BYTES - 1];
        if (to >= 1 && to <= devices && write(inputs[to].fd, packet->bytes, packet->length) < 0) err(1, "write");
    }
}

static void wait_for_input_or_due_packet(void) {
    int64_t left = sent < received ? packets[sent % PACKETS_MAX].due - now() : NANOS_PER_SECOND;
    if (left < 0) left = 0;
    struct timespec timeout = {left / NANOS_PER_SECOND, left % NANOS_PER_SECOND};
    if (ppoll(inputs, 1 + devices, &timeout, NULL) < 0) err(1, "ppoll");
}

int main(int count, char **words) {
    devices = count - 1;
    if (devices < 2 || devices > DEVICES_MAX) errx(2, "usage: delay DEVICE... (2 to %d of them)", DEVICES_MAX);
    for (int n = 1; n <= devices; n++) inputs[n] = (struct pollfd){create_device(words[n]), POLLIN, 0};
    // By default, Linux lets a timer expire up to 50 µs late.
    prctl(PR_SET_TIMERSLACK, 1);
    for (long micros = 0;; send_due()) {
        wait_for_input_or_due_packet();
        if (inputs[0].revents) {
            if (scanf("%ld", &micros) != 1) return 0;
            printf("%ld\n", micros);
            fflush(stdout);
        }
        for (int n = 1; n <= devices; n++) {
            if (inputs[n].revents & POLLIN) receive(inputs[n].fd, micros * 1000);
        }
    }
}
