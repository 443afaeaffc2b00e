package access

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// savedCert is the state of a user's certificate in the import's directory. An import issues only missing
// certificates, so that repeating it cannot undo a revocation.
type savedCert int

const (
	certMissing savedCert = iota
	certValid
	// certUnrecorded is signed by the cluster's CA, but a restore or a recovery has lost its record. If it was
	// revoked by name, which only a node can check, it stays revoked.
	certUnrecorded
	// certInvalid is revoked, expired, or signed by a CA that the cluster no longer has.
	certInvalid
)

const removedReason = "the user no longer exists, and its saved certificate is revoked or expired"

// inspectSavedCerts sets the state of each row's certificate, and skips the rows of removed users.
func (run *importRun) inspectSavedCerts(ctx context.Context) error {
	target := run.client.Tenant
	run.client.Tenant = "" // A tenant does not see the certificates of its removed users.
	defer func() { run.client.Tenant = target }()
	cas, err := mtls.ParseCertificates("the cluster's CA", run.cas.PEM)
	if err != nil {
		return err
	}
	certs, err := run.client.ListCerts(ctx)
	if err != nil {
		return err
	}
	records := make(map[string]api.Cert, len(certs))
	for _, c := range certs {
		records[c.Serial] = c
	}
	for _, row := range run.rows {
		if row.cert, err = run.files.inspectCert(row.Name, cas, records); err != nil {
			return fmt.Errorf("line %d: %w: move the user's certificate and key elsewhere, or choose another --dir", row.Line, err)
		}
		// Adding a removed user again would let its device back in with the old password.
		if row.removed = row.cert == certInvalid && !row.Exists; row.removed {
			row.Outcome = api.UserOutcome{Name: row.Name, Action: api.UserSkipped, Reason: removedReason}
			run.result.Count(row.Outcome)
		}
	}
	return nil
}

// inspectCert returns the state of a user's certificate. A key alone is from an interrupted run, and is reused.
// A certificate alone has its key on the device. Unrelated files are an error, and are never overwritten.
func (d *importDir) inspectCert(name string, cas []*x509.Certificate, records map[string]api.Cert) (savedCert, error) {
	certFile, keyFile := d.pathOf(name+".pem"), d.pathOf(name+".key")
	hasCert, certErr := d.exists(name + ".pem")
	hasKey, keyErr := d.exists(name + ".key")
	err := errors.Join(certErr, keyErr)
	switch {
	case err != nil:
	case hasKey && hasCert:
		_, err = mtls.ReadPair(certFile, keyFile)
	case hasKey:
		_, err = mtls.RequestFor(keyFile)
	}
	if err != nil || !hasCert {
		return certMissing, err
	}
	chain, err := mtls.ReadCertificates(certFile)
	if err != nil {
		return certMissing, err
	}
	cert, s := chain[0], mtls.Summarize(chain[0])
	record, recorded := records[s.Serial]
	isSigned := slices.ContainsFunc(cas, func(ca *x509.Certificate) bool { return cert.CheckSignatureFrom(ca) == nil })
	isOfCluster := isSigned || record.Subject == name || s.Cluster == mtls.Summarize(cas[0]).Cluster
	switch {
	case !isOfCluster || s.Kind != "client" || s.Name != name:
		return certMissing, fmt.Errorf("%s is not this cluster's certificate for the user", certFile)
	case record.Revoked || !isSigned || !cert.NotAfter.After(time.Now()):
		return certInvalid, nil
	case !recorded:
		return certUnrecorded, nil
	}
	return certValid, nil
}

func (run *importRun) warnAboutSavedCerts() {
	run.warnAboutRows("the saved certificate is revoked, expired or of a retired CA, and is left as it is: to replace it, run "+
		"mqcluster cert renew NAME --force --new-key with the same --dir", func(row *importRow) bool {
		return row.cert == certInvalid && !row.removed
	})
	run.warnAboutRows("skipped because "+removedReason+": delete the row, or, to add the user again, delete its files in --dir "+
		"and its line in "+passwordsFile, func(row *importRow) bool { return row.removed })
	run.warnAboutRows("the saved certificate is kept, but the cluster has no record of it, as after a restore, so this command "+
		"did not check whether it was revoked", func(row *importRow) bool { return row.cert == certUnrecorded })
}
