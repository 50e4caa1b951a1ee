/* Linked into the static binary by build-static.
 *
 * A static glibc still loads the modules that /etc/nsswitch.conf names, such as mdns or systemd. They belong to the
 * machine's own glibc, and can crash a binary that was built with another version. This limits lookups to the modules
 * that are built in since glibc 2.34. */
#include <nss.h>

#if __GLIBC__ == 2 && __GLIBC_MINOR__ < 34
#error "a static binary needs glibc 2.34 or newer to resolve names"
#endif

__attribute__((constructor)) static void use_builtin_modules(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
}
