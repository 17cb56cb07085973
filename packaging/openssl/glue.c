/* Linked into the static binary, beside Debian 13's libcrypto.a (see `build` in this directory). */

#include <openssl/crypto.h>
#include <stdlib.h>

/* The binary sends one ClientHello on every host, so it must not read the host's openssl.cnf or the
 * file that OPENSSL_CONF names. Such a file could also load a module, and with it a second C library.
 *
 * OpenSSL keeps what its first initialisation says. Like the crate openssl-sys, this one asks for no
 * clean-up at exit, when other threads may still be in a handshake. */
__attribute__((constructor)) static void read_no_configuration(void) {
    if (!OPENSSL_init_crypto(OPENSSL_INIT_NO_LOAD_CONFIG | OPENSSL_INIT_NO_ATEXIT, NULL))
        abort();
}

#if !__GLIBC_PREREQ(2, 38)
/* Debian 13's headers give strtol this name, which Debian 12's glibc lacks. The only difference is
 * the prefix 0b for binary numbers. */
long __isoc23_strtol(const char *text, char **end, int base) {
    return strtol(text, end, base);
}
#endif
