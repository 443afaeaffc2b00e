package installer

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/sockets"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// facts is what the inspection of a host has found. It has no secrets.
type facts struct {
	// Problems are reasons to change nothing on any host.
	Problems []string `json:"problems"`
	Warnings []string `json:"warnings"`
	// Lockouts say which devices could no longer log in, and Changes which keys and files differ.
	Lockouts []string `json:"lockouts"`
	Changes  []string `json:"changes"`
	// AwaitsApplyFile is set if apply.file changes, and its effect can be checked.
	AwaitsApplyFile bool         `json:"awaits_apply_file"`
	Backup          backupAccess `json:"backup"`

	Record *datadir.Record `json:"record"` // nil if the host has no node
	Status *api.Status     `json:"status"` // nil if no node answers
	// RunsPackage is set if the node's process is the program of the wanted package.
	RunsPackage bool `json:"runs_package"`
	// NeedsRestart is set if the running node is expected to be restarted.
	NeedsRestart bool `json:"needs_restart"`
	// NodeIsCurrent and EndpointIsCurrent are set if that part of the host is as wanted.
	NodeIsCurrent     bool `json:"node_is_current"`
	EndpointIsCurrent bool `json:"endpoint_is_current"`
	HasEndpoint       bool `json:"has_endpoint"`
	// Holds is set if this host has the floating address. OtherOwner is the MAC address of another machine that has it.
	Holds      bool     `json:"holds"`
	OtherOwner string   `json:"other_owner"`
	MACs       []string `json:"macs"` // of this host
}

func (f *facts) addProblem(err error) {
	if err != nil {
		f.Problems = append(f.Problems, err.Error())
	}
}

// inspect finds the facts of this host. Apart from the caches of packages, it changes nothing.
func (h *host) inspect(ctx context.Context) (f facts) {
	if !exists("/run/systemd/system") {
		f.addProblem(errors.New("it does not run systemd"))
		return f
	}
	if dir := datadir.Dir(dataDir); dir.Initialised() {
		record, err := dir.ReadRecord()
		f.Record = &record
		f.addProblem(err)
	} else {
		f.addProblem(dir.CheckUnused())
	}
	if status, err := h.status(ctx); err == nil {
		f.Status = &status
	} else if !errors.Is(err, api.ErrNoNode) {
		f.addProblem(fmt.Errorf("its node runs, but does not answer: %w", err))
	}
	f.HasEndpoint = hasEndpoint()
	interfaces, _ := net.Interfaces() // After an error, the host's own address is not found below.
	for _, i := range interfaces {
		f.MACs = append(f.MACs, i.HardwareAddr.String())
	}
	if h.Hosts[h.name] == "" { // The host is to be removed.
		return f
	}
	if !holds(netip.MustParseAddr(h.Hosts[h.name])) {
		f.addProblem(fmt.Errorf("no network interface has %s: put the host's own address into hosts, and any other way to reach it into the SSH configuration", h.Hosts[h.name]))
		return f
	}
	w, err := h.wanted()
	if err != nil {
		f.addProblem(err)
		return f
	}
	h.inspectNode(ctx, w, &f)
	h.inspectCertificates(w, &f)
	f.addProblem(h.checkUnknownVariables(f.Changes))
	if slices.ContainsFunc(w.outdatedSecrets(), func(s secret) bool { return s.ofApplyFile }) {
		h.inspectApplyFile(ctx, w.applyFile, &f)
	}
	if w.endpoint == nil {
		f.EndpointIsCurrent = true
		f.addProblem(checkAddressIsKept(""))
		return f
	}
	f.EndpointIsCurrent = w.endpoint.isCurrent(ctx, installedProgram)
	if err = w.endpoint.check(ctx); err == nil {
		f.Holds = holds(w.endpoint.address)
		f.OtherOwner, err = w.endpoint.otherOwner()
	}
	f.addProblem(err)
	return f
}

func (h *host) inspectNode(ctx context.Context, w *wanted, f *facts) {
	warnings, err := w.checkFiles()
	f.Warnings, f.Changes = append(warnings, h.ipv6Warnings()...), w.fileChanges()
	f.addProblem(err)
	f.addProblem(h.checkExistingConfig(w, f.Record != nil))
	user := findAccount(ctx, w.backupDir())
	f.addProblem(user.checkReadable(ctx, w.hostFiles))
	f.Backup, err = user.checkBackupDir(ctx, w.backupDir())
	f.addProblem(err)
	// A node that is starting may have opened some ports before it answers.
	f.addProblem(checkPorts(w.addresses(), f.Status != nil || unitProperty(ctx, nodeUnit, "SubState") == "start"))
	if f.Status == nil {
		return
	}
	changes, err := h.pendingChanges(ctx, w.config)
	f.RunsPackage = runsPackage(ctx)
	f.NeedsRestart = !f.RunsPackage || err != nil || needRestart(changes) || processIsOutdated(ctx, w)
	f.NodeIsCurrent = !f.NeedsRestart && len(changes) == 0 && checkListeners(f.Status) == nil &&
		w.filesAreCurrent() && w.hasServerNames() && isEnabled(ctx, nodeUnit) && !f.Backup.NeedsOwner
	if !f.NodeIsCurrent && len(f.Problems) == 0 {
		lockouts, err := h.findLockouts(ctx, w)
		if f.Lockouts = append(f.Lockouts, lockouts...); err != nil {
			f.Lockouts = append(f.Lockouts, "it is unknown whether the devices would still get in: "+err.Error())
		}
	}
}

// inspectCertificates compares the site's own certificates with the names in the variables, which needs no known device.
// A certificate that is in use already locks nobody out.
func (h *host) inspectCertificates(w *wanted, f *facts) {
	var installed []config.Listener
	if old, err := config.Load(config.Input{File: config.PackagedFile}); err == nil {
		installed = old.Listeners
	}
	for _, l := range w.cfg.Listeners {
		certs, err := mtls.ReadCertificates(l.TLS.CertFile)
		if err != nil { // The listener has none, or checkFiles reports the error.
			continue
		}
		inUse := f.Record != nil && slices.ContainsFunc(installed, func(old config.Listener) bool {
			return portOf(old) == portOf(l) && haveSameContent(l.TLS.CertFile, old.TLS.CertFile)
		})
		switch err := h.checkCertificateNames(certs[0]); {
		case err == nil:
		case inUse || len(h.ServerNames) == 0:
			f.Warnings = append(f.Warnings, fmt.Sprintf("port %s: %v", portOf(l), err))
		default:
			f.Lockouts = append(f.Lockouts, fmt.Sprintf("port %s: %v", portOf(l), err))
		}
	}
}

// checkCertificateNames returns an error if a certificate has none of the names at which devices connect. Like OpenSSL, it
// accepts the common name of a certificate without DNS names.
func (s *site) checkCertificateNames(cert *x509.Certificate) error {
	names := slices.DeleteFunc(append(slices.Clone(s.ServerNames), s.Address), func(name string) bool { return name == "" })
	matches := func(name string) bool {
		return cert.VerifyHostname(name) == nil || len(cert.DNSNames) == 0 && strings.EqualFold(cert.Subject.CommonName, name)
	}
	if len(names) == 0 || slices.ContainsFunc(names, matches) {
		return nil
	}
	return fmt.Errorf("cert_file suits neither server_names nor address: %w", mtls.CheckName(cert, names[0]))
}

// checkFiles opens the files that the wanted configuration names, and the CA key with its passphrase.
func (w *wanted) checkFiles() (warnings []string, err error) {
	cfg := w.cfg.Config
	if cfg.CA.PassFile == passphraseFile && !exists(passphraseFile) {
		cfg.CA.PassFile = "" // It is yet to be written.
	}
	if cfg.CA.PassFile != "" && isCAKeySealed() {
		passphrase, err := cfg.Passphrase()
		if err == nil {
			_, err = mtls.LoadCA(dataDir+"/ca", passphrase)
		}
		if err != nil {
			return nil, fmt.Errorf("ca.pass_file does not decrypt this node's CA key, so the node would not start: %w", err)
		}
	}
	return cfg.CheckFiles()
}

// checkExistingConfig returns an error if replacing an administrator's configuration would lose something.
func (h *host) checkExistingConfig(w *wanted, hasNode bool) error {
	if shadow := filepath.Join(dataDir, config.FileName); exists(shadow) {
		return fmt.Errorf("commands would read %s and not the service's file: move it to %s", shadow, config.PackagedFile)
	}
	if isOurs(config.PackagedFile) || !exists(config.PackagedFile) {
		return nil
	}
	old, err := config.Load(config.Input{File: config.PackagedFile})
	switch {
	case err != nil:
		return fmt.Errorf("correct or delete %s: %w", config.PackagedFile, err)
	case old.DataDir != dataDir:
		return fmt.Errorf("its data directory is %s: move or mount it to %s, and delete data_dir from %s", old.DataDir, dataDir, config.PackagedFile)
	case !hasNode:
		return nil
	}
	if lost := lostSettings(old, w.cfg, h.Settings["listeners"] != nil); len(lost) > 0 {
		return fmt.Errorf("%s was written by hand, and has values that the variables lack: %s; add them to settings, zones, server_names or balancers, or delete them from that file",
			config.PackagedFile, strings.Join(lost, ", "))
	}
	return nil
}

// checkPorts returns an error if the node could not open one of its addresses. Unless the node itself runs, that includes
// a port that is in use, such as by the broker that is to be replaced.
func checkPorts(addresses []string, nodeRuns bool) error {
	for _, address := range addresses {
		l, err := net.Listen("tcp", address)
		switch inUse := errors.Is(err, syscall.EADDRINUSE); {
		case err == nil:
			_ = l.Close()
		case !inUse || !nodeRuns:
			return fmt.Errorf("the node cannot listen on %s: %s", address, sockets.Explain(err))
		}
	}
	return nil
}

// checkListeners returns an error if the node that reports the status has a listener that it could not open.
func checkListeners(status *api.Status) error {
	if own := findMember(status, status.Node); own != nil && len(own.Closed) > 0 {
		return fmt.Errorf("the node cannot open its listener %s: %s", own.Closed[0].Name, own.Closed[0].Problem)
	}
	return nil
}
