package mtls

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// These are block types that are recognised besides the usual ones, some only to name the format in an
// error. The der* types are our own labels for formats that have no PEM name.
const (
	pemRequest  = "CERTIFICATE REQUEST"
	pemPKCS7    = "PKCS7"
	derPKCS7    = "PKCS7 in DER"
	derPKCS12   = "PKCS12"
	pemOpenSSH  = "OPENSSH PRIVATE KEY"
	pemRSAKey   = "RSA PRIVATE KEY"
	pemECKey    = "EC PRIVATE KEY"
	beginMarker = "-----BEGIN "
	endMarker   = "-----END "
)

// decodeBlocks returns the blocks of a user-supplied file, in order. The file may be DER, or PEM in any text
// encoding and with text around it. source names the file in errors. A corrupt block is an error, because
// skipping it would silently drop a part of the file.
func decodeBlocks(source string, data []byte) ([]*pem.Block, error) {
	if der := derBlocks(data); len(der) > 0 {
		return der, nil
	}
	text, err := textfile.Decode(data)
	if err != nil {
		text = data // PEM itself is ASCII, whatever the encoding of the text around it
	}
	// Concatenated files may lack a line break between them.
	text = bytes.ReplaceAll(text, []byte("-----"+beginMarker), []byte("-----\n"+beginMarker))
	var out []*pem.Block
	var part []byte
	n, beginLine := 0, 0
	for line := range bytes.Lines(text) {
		n++
		line = bytes.TrimSpace(line) // PEM embedded in another file may be indented
		begins := bytes.HasPrefix(line, []byte(beginMarker))
		if begins && beginLine > 0 {
			break
		}
		if begins {
			beginLine, part = n, nil
		}
		if beginLine == 0 {
			continue
		}
		part = append(append(part, line...), '\n')
		if !bytes.HasPrefix(line, []byte(endMarker)) {
			continue
		}
		block, _ := pem.Decode(part)
		if block == nil {
			break
		}
		out, beginLine = append(out, block), 0
	}
	if beginLine > 0 {
		return nil, fault.PEMCorrupt.New(beginLine, source)
	}
	return out, nil
}

// derBlocks wraps DER data in PEM blocks of the detected type, or returns nil if data is not recognised. It
// detects keys by their ASN.1 structure, because parsing a very large key is slow.
func derBlocks(data []byte) []*pem.Block {
	if len(data) < 2 || data[0] != 0x30 {
		return nil
	}
	if certs, err := x509.ParseCertificates(data); err == nil {
		var out []*pem.Block
		for _, c := range certs {
			out = append(out, &pem.Block{Type: pemCertificate, Bytes: c.Raw})
		}
		return out
	}
	var parts []asn1.RawValue
	if unmarshalDER(data, &parts) != nil || len(parts) < 2 {
		return nil
	}
	is := func(tags ...int) bool {
		return len(parts) >= len(tags) && slices.EqualFunc(parts[:len(tags)], tags, func(p asn1.RawValue, tag int) bool { return p.Tag == tag })
	}
	kind := ""
	switch {
	case is(asn1.TagInteger, asn1.TagSequence, asn1.TagOctetString):
		kind = pemPrivateKey
	case is(asn1.TagInteger, asn1.TagSequence):
		kind = derPKCS12
	case is(asn1.TagInteger, asn1.TagInteger):
		kind = pemRSAKey
	case is(asn1.TagInteger, asn1.TagOctetString):
		kind = pemECKey
	case is(asn1.TagSequence, asn1.TagOctetString):
		kind = pemEncrypted
	case is(asn1.TagOID):
		kind = derPKCS7
	default:
		if _, err := parseCRL(data); err == nil {
			kind = pemCRL
		} else if _, err := x509.ParseCertificateRequest(data); err == nil {
			kind = pemRequest
		} else {
			return nil
		}
	}
	return []*pem.Block{{Type: kind, Bytes: data}}
}

// suggestRemedy returns advice for an error about a file that lacks a block of the wanted PEM type, such as
// the openssl command that converts the blocks that it does have.
func suggestRemedy(source string, have []*pem.Block, wanted string) string {
	has := func(kind string) bool {
		return slices.ContainsFunc(have, func(b *pem.Block) bool { return b.Type == kind })
	}
	part, end := "-nokeys", "pem"
	if wanted == pemPrivateKey {
		part, end = "-nocerts -nodes", "key"
	}
	switch {
	case has(derPKCS12):
		return fmt.Sprintf("it is in PKCS#12 format; convert it with openssl pkcs12 -in %s %s -out %s.%s", source, part, source, end)
	case has(derPKCS7) && wanted != pemPrivateKey:
		return fmt.Sprintf("it is in PKCS#7 format; convert it with openssl pkcs7 -inform DER -in %s -print_certs -out %s.pem", source, source)
	case has(pemPKCS7) && wanted != pemPrivateKey:
		return fmt.Sprintf("it is in PKCS#7 format; convert it with openssl pkcs7 -in %s -print_certs -out %s.pem", source, source)
	case has(pemOpenSSH) && wanted == pemPrivateKey:
		return fmt.Sprintf("it is an OpenSSH key; convert it with ssh-keygen -p -m PKCS8 -f %s", source)
	case has(pemRequest) && wanted == pemCertificate:
		return "it is a certificate signing request; specify the certificate that the CA issued for it"
	}
	return fmt.Sprintf("specify a file that contains a BEGIN %s line", wanted)
}
