/* Usage: mbedtls_client CA-FILE ADDRESS PORT NAME
 *
 * Does one TLS handshake with Mbed TLS 2 and requires a certificate that is valid for NAME.
 * Prints "verified", or the reason why not. */
#include <stdio.h>
#include <stdlib.h>

#include <mbedtls/ctr_drbg.h>
#include <mbedtls/entropy.h>
#include <mbedtls/net_sockets.h>
#include <mbedtls/ssl.h>

static mbedtls_ssl_context ssl;

static void check(const char *step, int code) {
  if (code == 0) {
    return;
  }
  int mismatch = code == MBEDTLS_ERR_X509_CERT_VERIFY_FAILED &&
                 mbedtls_ssl_get_verify_result(&ssl) == MBEDTLS_X509_BADCERT_CN_MISMATCH;
  printf("%s: %s (-0x%04x)\n", step, mismatch ? "name mismatch" : "failed", (unsigned)-code);
  exit(1);
}

int main(int argc, char **argv) {
  mbedtls_entropy_context entropy;
  mbedtls_ctr_drbg_context rng;
  mbedtls_x509_crt roots;
  mbedtls_ssl_config config;
  mbedtls_net_context server;

  if (argc != 5) {
    return 2;
  }
  mbedtls_entropy_init(&entropy);
  mbedtls_ctr_drbg_init(&rng);
  mbedtls_x509_crt_init(&roots);
  mbedtls_ssl_config_init(&config);
  mbedtls_net_init(&server);
  mbedtls_ssl_init(&ssl);

  check("seed", mbedtls_ctr_drbg_seed(&rng, mbedtls_entropy_func, &entropy, NULL, 0));
  check("CA", mbedtls_x509_crt_parse_file(&roots, argv[1]));
  check("defaults", mbedtls_ssl_config_defaults(&config, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_STREAM,
                                                MBEDTLS_SSL_PRESET_DEFAULT));
  mbedtls_ssl_conf_rng(&config, mbedtls_ctr_drbg_random, &rng);
  mbedtls_ssl_conf_ca_chain(&config, &roots, NULL);
  mbedtls_ssl_conf_authmode(&config, MBEDTLS_SSL_VERIFY_REQUIRED);
  check("setup", mbedtls_ssl_setup(&ssl, &config));
  check("name", mbedtls_ssl_set_hostname(&ssl, argv[4]));
  check("connect", mbedtls_net_connect(&server, argv[2], argv[3], MBEDTLS_NET_PROTO_TCP));
  mbedtls_ssl_set_bio(&ssl, &server, mbedtls_net_send, mbedtls_net_recv, NULL);
  check("handshake", mbedtls_ssl_handshake(&ssl));
  puts("verified");
  return 0;
}
