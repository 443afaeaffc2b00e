#!/bin/sh
# Recreates testdata/legacy: a CA and a certificate with negative serial numbers, and a version 1 CRL that revokes it.
set -eu
cd "$(dirname "$0")"
rm -rf legacy && mkdir legacy && cd legacy
openssl ecparam -name prime256v1 -genkey -out key
openssl req -x509 -key key -subj /CN=legacy -days 36500 -set_serial -5 -out ca.crt
issue() {
  openssl req -new -key key -subj "/CN=$1" | openssl x509 -req -CA ca.crt -CAkey key -days 36500 -set_serial "$2" -out "$1.crt"
}
issue negative -2663
issue positive 2663
# openssl ca refuses a negative number in its database, so this writes the CRL's fields and signs them.
cat > crl.cnf <<'CNF'
[signed]
algorithm = SEQUENCE:algorithm
issuer = SEQUENCE:name
this = UTCTIME:200101000000Z
next = GENTIME:21200101000000Z
entries = SEQUENCE:entries
[algorithm]
id = OID:ecdsa-with-SHA256
[name]
rdn = SET:rdn
[rdn]
cn = SEQUENCE:cn
[cn]
id = OID:commonName
value = UTF8:legacy
[entries]
entry = SEQUENCE:entry
[entry]
serial = INTEGER:-2663
date = UTCTIME:200101000000Z
[crl]
signed = SEQUENCE:signed
algorithm = SEQUENCE:algorithm
CNF
openssl asn1parse -genconf crl.cnf -genstr SEQUENCE:signed -noout -out signed
echo "signature = FORMAT:HEX,BITSTRING:$(openssl dgst -sha256 -sign key signed | od -An -v -tx1 | tr -d ' \n')" >> crl.cnf
openssl asn1parse -genconf crl.cnf -genstr SEQUENCE:crl -noout -out der
openssl crl -inform DER -in der -CAfile ca.crt -noout
openssl crl -inform DER -in der -out v1.crl
rm key crl.cnf signed der
