package doctor

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// These are the thresholds for warnings and failures.
const (
	caNotice    = 365 * 24 * time.Hour // time to expiry of a CA
	syncWarning = 20 * time.Millisecond
	syncFailure = 200 * time.Millisecond
)

// checkNode checks the machine, the node and the cluster. Checks that need a running node come last, and
// are skipped if it does not respond.
func checkNode(ctx context.Context, r *cli.Remote) (all findings) {
	config, err := r.Load()
	if err != nil {
		all.fail("config", err.Error(), "correct the configuration, and validate it with mqcluster config check")
		return all
	}
	c := api.NewClient(config.Admin.Socket)
	config = all.fetchRunningConfig(ctx, c, config)
	all.checkConfig(config)
	all.checkApplyFile(config.Apply.File)
	if _, err := os.Stat(filepath.Join(config.DataDir, "node.json")); err != nil {
		if lost := datadir.Dir(config.DataDir).CheckUnused(); lost != nil && errors.Is(err, os.ErrNotExist) {
			all.fail("node", "the node's record is missing", lost.Error())
			return all
		}
		all.fail("node", "the data directory "+config.DataDir+" does not contain a node, or this user cannot read it", "specify the node's directory with --data-dir, run this command as the service user, or create a node with mqcluster init or join")
		return all
	}
	all.checkKeyProtection(config)
	all.checkNodeCert(config)
	all.checkSyncLatency(config.DataDir)
	checkup, checkupErr := c.Checkup(ctx) // This comes first, because it reloads the listeners' files.
	status, err := c.Status(ctx)
	if err != nil {
		all.fail("node", "the node is not responding: "+err.Error(), "start it (mqcluster run, or systemctl start mqcluster); the server log shows why it stopped")
		return all
	}
	if status.Removed {
		remedy := "stop it, empty its data directory and join it again, using a join token from mqcluster token create on a member"
		if len(status.Reasons) > 1 { // why it cannot rejoin automatically
			remedy = status.Reasons[1]
		}
		all.fail("removed", "this node is no longer a cluster member: it was removed, replaced, or left out when the cluster was recovered", remedy)
		return all
	}
	all.checkCluster(status, checkup.Advice)
	all.checkPorts(ctx, config, status)
	if checkupErr != nil {
		all.fail("node", "cannot get diagnostics from the node: "+checkupErr.Error(), "use an mqcluster binary of the same version as the node")
	} else {
		all.checkDiagnostics(checkup)
	}
	all.checkBackups(ctx, c, status.Alarms)
	all.checkAuthBackends(ctx, c, api.SourceTest{})
	all.checkDashboardLogins(ctx, c)
	all.checkUnusedACLs(ctx, c, config)
	return all
}

// fetchRunningConfig returns the configuration that the running node uses, or own if that is unavailable. It
// adds a finding if the node's configuration has become invalid or has changes that are not applied.
func (f *findings) fetchRunningConfig(ctx context.Context, c *api.Client, own *config.Loaded) *config.Loaded {
	plan, err := c.PlanConfig(ctx, api.ConfigRequest{})
	if err != nil {
		if e, is := errors.AsType[*fault.Error](err); is && e.Kind == fault.Invalid {
			f.fail("config", "the configuration of the running node is no longer valid: "+err.Error(), "correct it before restarting the node")
		}
		return own
	}
	var changed []string
	for _, c := range plan.Changes {
		changed = append(changed, strings.TrimSpace(c.Key+" "+c.Listener))
	}
	if len(changed) > 0 {
		f.warn("config", "the running node has not applied these configuration changes: "+strings.Join(changed, ", "), "mqcluster config apply --dry-run shows the effect of each change and whether it needs a restart; then run it without --dry-run")
	}
	running, err := config.Load(config.Input{File: cmp.Or(plan.File, config.FileName), Text: plan.InForce})
	if err != nil {
		return own // the node is of another version
	}
	return running
}

func (f *findings) checkConfig(cfg *config.Loaded) {
	warnings, err := cfg.CheckFiles()
	for _, w := range append(cfg.Warnings, warnings...) {
		f.warn("config", w, "see mqcluster config keys for a description of the key; ignore this warning if the value is intended")
	}
	if err != nil {
		var problems config.Problems
		if !errors.As(err, &problems) {
			problems = config.Problems{err.Error()}
		}
		for _, p := range problems {
			f.fail("config", p, "correct the file, or the key that refers to it")
		}
		return
	}
	f.ok("config", "%s", cfg.DataDir)
}

// checkKeyProtection checks the data directory's file permissions, and that the CA key is encrypted.
func (f *findings) checkKeyProtection(config *config.Loaded) {
	dir := datadir.Dir(config.DataDir)
	exposed := dir.ExposedPaths()
	for _, e := range exposed {
		f.fail("secrets", fmt.Sprintf("%s is accessible to other users (mode %04o)", e.Path, e.Mode.Perm()), "restart the node, which corrects the mode, or run chmod go= "+cli.ShellQuote(e.Path))
	}
	if mode, open := dir.RootExposed(); open {
		f.fail("secrets", fmt.Sprintf("%s is accessible to other users (mode %04o)", dir, mode.Perm()), "run chmod go= "+cli.ShellQuote(config.DataDir))
	} else if len(exposed) == 0 {
		f.ok("secrets", "keys are readable by their owner only")
	}
	sealed, err := mtls.Sealed(filepath.Join(config.DataDir, "ca"))
	switch {
	case errors.Is(err, fs.ErrNotExist): // not a voter
	case err != nil:
		f.fail("ca key", err.Error(), "run this command as the user that runs the node")
	case !sealed:
		f.warn("ca key", "the cluster CA key is not encrypted on this disk, and is protected only by file permissions", "set ca.pass_file to a file on another disk, or give the service a systemd credential ca.passphrase, and restart the node")
	default:
		f.ok("ca key", "the cluster CA key is encrypted on this disk")
	}
}

// checkNodeCert checks the validity period, chain and names of the node's certificate, and the CA's expiry.
func (f *findings) checkNodeCert(config *config.Loaded) {
	dir := filepath.Join(config.DataDir, "tls")
	certs, err := mtls.ReadCertificates(filepath.Join(dir, "node.crt"))
	var cas []*x509.Certificate
	if err == nil {
		cas, err = mtls.ReadCertificates(filepath.Join(dir, "ca.crt"))
	}
	if err != nil {
		f.fail("certificate", err.Error(), "restore the files from a backup of this machine, or join the node again")
		return
	}
	own, now := certs[0], time.Now()
	switch due := mtls.RenewAt(own); {
	case now.Before(own.NotBefore): // Other nodes accept it.
		f.warn("certificate", fmt.Sprintf("the node's certificate is valid from %s, but the local time is %s", cli.UTCText(own.NotBefore), cli.UTCText(now)),
			"correct the clock if it is wrong; otherwise run mqcluster cert renew --this-node")
	case now.After(own.NotAfter):
		f.fail("certificate", fmt.Sprintf("the node's certificate is valid from %s to %s, but the local time is %s", cli.UTCText(own.NotBefore), cli.UTCText(own.NotAfter), cli.UTCText(now)),
			"correct the clock if it is wrong; otherwise a voter renews its own certificate while it runs, and another node must join again")
	case now.Sub(due) > own.NotAfter.Sub(own.NotBefore)/10:
		f.warn("certificate", fmt.Sprintf("the node's certificate was due for renewal on %s and expires on %s", cli.UTCText(due), cli.UTCText(own.NotAfter)), "renewal requires a leader that has the CA key: check mqcluster ca status and the server log")
	default:
		f.ok("certificate", "the node's certificate is valid until %s and is renewed automatically", cli.UTCText(own.NotAfter))
	}
	if !slices.ContainsFunc(cas, func(ca *x509.Certificate) bool { return own.CheckSignatureFrom(ca) == nil }) {
		f.fail("chain", "no CA in tls/ca.crt signed the node's certificate", "restore both files from the same backup of this machine, or join the node again")
	} else {
		f.ok("chain", "the node's certificate is signed by the cluster CA")
	}
	for _, ca := range cas {
		if now.After(ca.NotAfter.Add(-caNotice)) {
			f.warn("ca", fmt.Sprintf("the cluster CA expires on %s", cli.UTCText(ca.NotAfter)), "replace it before then with mqcluster ca rotate")
		}
	}
	f.checkCertNames(config, own)
}

func (f *findings) checkCertNames(config *config.Loaded, own *x509.Certificate) {
	missing := 0
	check := func(cert *x509.Certificate, name, remedy string) {
		if err := mtls.CheckName(cert, name); err != nil {
			missing++
			f.warn("names", err.Error(), remedy)
		}
	}
	later := "the name is added when the node's certificate is next renewed: run mqcluster cert renew --this-node"
	for _, l := range config.Listeners {
		host, _, err := net.SplitHostPort(l.Address)
		if ip := net.ParseIP(host); err != nil || !l.Secure() || host == "" || ip != nil && ip.IsUnspecified() {
			continue
		}
		if l.TLS.CertFile == "" {
			check(own, host, later)
			continue
		}
		if certs, err := mtls.ReadCertificates(l.TLS.CertFile); err == nil {
			check(certs[0], host, "reissue the certificate of listener "+l.Name+" with that name; this matters only if clients connect directly to the node rather than through a load balancer")
		}
	}
	for _, name := range config.ServerNames {
		check(own, name, later)
	}
	if missing == 0 {
		f.ok("names", "the certificates cover the listener addresses and server_names")
	}
}

// syncs is the number of fsync calls that are timed to measure disk latency.
const syncs = 20

func (f *findings) checkSyncLatency(dir string) {
	took, err := medianSyncTime(dir)
	switch {
	case err != nil:
		f.fail("disk", err.Error(), "free up disk space, or give this user write access to the data directory")
	case took > syncFailure:
		f.fail("disk", fmt.Sprintf("a synced write takes %v (median of %d)", took, syncs), "every acknowledgement waits for a disk sync: use a dedicated SSD with power-loss protection, not a network file system")
	case took > syncWarning:
		f.warn("disk", fmt.Sprintf("a synced write takes %v (median of %d)", took, syncs), "every acknowledgement waits for a disk sync: a faster disk reduces latency")
	default:
		f.ok("disk", "a synced write takes %v (median of %d)", took, syncs)
	}
}

func medianSyncTime(dir string) (time.Duration, error) {
	file, err := os.CreateTemp(dir, ".doctor-*")
	if err != nil {
		return 0, fmt.Errorf("cannot write to the data directory: %w", err)
	}
	defer func() {
		_ = file.Close()
		_ = os.Remove(file.Name())
	}()
	block := make([]byte, 4096)
	var all []time.Duration
	for range syncs {
		start := time.Now()
		if _, err := file.Write(block); err != nil {
			return 0, fmt.Errorf("cannot write to the data directory: %w", err)
		}
		if err := file.Sync(); err != nil {
			return 0, fmt.Errorf("cannot sync the data directory: %w", err)
		}
		all = append(all, time.Since(start))
	}
	slices.Sort(all)
	return all[len(all)/2].Round(10 * time.Microsecond), nil
}
