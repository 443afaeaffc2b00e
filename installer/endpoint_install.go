package installer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/floating"
)

// endpointServices are named like their programs and their packages. keepalived is stopped first, so that the address
// moves before HAProxy closes its connections.
var endpointServices = []string{"keepalived", "haproxy"}

const (
	// serviceTimeout is how long HAProxy and keepalived may take to do their job after a start.
	serviceTimeout = time.Minute
	// downloadTimeout limits the wait for a package source, which may be unreachable in a site without internet.
	downloadTimeout = 2 * time.Minute
)

var (
	openFilesPattern        = regexp.MustCompile(`Max open files +\d+ +(\d+)`)
	legacyHAProxyPattern    = regexp.MustCompile(`version (1\.|2\.[012]\.)`)
	legacyKeepalivedPattern = regexp.MustCompile(`Keepalived v(1\.|2\.[01]\.|2\.2\.[012]\b)`)
	floatingPattern         = regexp.MustCompile(`virtual_ipaddress \{\s+([\d.]+)/32`)
	proxySectionPattern     = regexp.MustCompile(`(?m)^\s*(listen|frontend)\s`)
)

// readPlatform finds the facts of this host. For a missing program, it assumes a current version.
func (e *endpoint) readPlatform(ctx context.Context) (p platform, err error) {
	name, _, found := findInterface(e.own.addr)
	if !found {
		return p, fmt.Errorf("no network interface has the address %s", e.own.addr)
	}
	if p.floatingInterface, err = e.floatingInterface(); err != nil {
		return p, err
	}
	p.networkInterface, p.openFiles = name, 2*maxConnections+spareFiles
	limits, _ := os.ReadFile("/proc/1/limits") // A service cannot get more than systemd has.
	if m := openFilesPattern.FindSubmatch(limits); m != nil {
		p.openFiles, _ = strconv.Atoi(string(m[1]))
	}
	version, _ := run(ctx, "haproxy", "-v")
	p.legacyHAProxy = legacyHAProxyPattern.MatchString(version)
	version, _ = run(ctx, "sh", "-c", "keepalived --version 2>&1")
	p.legacyKeepalived = legacyKeepalivedPattern.MatchString(version)
	return p, nil
}

// check returns why the endpoint cannot be installed on this host. It may download packages, but installs none.
func (e *endpoint) check(ctx context.Context) error {
	if _, err := e.readPlatform(ctx); err != nil {
		return err
	}
	if err := checkAddressIsKept(e.address.String()); err != nil {
		return err
	}
	text, _ := os.ReadFile(HAProxyFile)
	if !isOurs(HAProxyFile) && proxySectionPattern.Match(text) && isActive(ctx, "haproxy") {
		return errors.New("HAProxy already serves something else here: move that elsewhere and stop haproxy.service")
	}
	if !isOurs(KeepalivedFile) && isActive(ctx, "keepalived") {
		return errors.New("keepalived already has another job here: move that elsewhere and stop keepalived.service")
	}
	if !isOurs(KeepalivedFile) && holds(e.address) {
		return fmt.Errorf("the address %s is in use on this host: remove it from its interface, or choose another", e.address)
	}
	return installServices(ctx, true)
}

// checkAddressIsKept returns an error if this host shares a floating address other than the wanted one, which may be empty.
// One mistyped line must not cut off every device.
func checkAddressIsKept(wanted string) error {
	text, _ := os.ReadFile(KeepalivedFile)
	if m := floatingPattern.FindSubmatch(text); m != nil && isOurs(KeepalivedFile) && string(m[1]) != wanted {
		return fmt.Errorf("the devices use the floating address %s: correct the address, or give that one up first with mqcluster endpoint remove on each host", m[1])
	}
	return nil
}

// installServices installs HAProxy and keepalived from the host's package sources, if they are missing.
func installServices(ctx context.Context, onlyDownload bool) error {
	missing := slices.DeleteFunc(slices.Clone(endpointServices), isInstalled)
	if len(missing) == 0 {
		return nil
	}
	command, download := []string{"dnf", "install", "--assumeyes"}, "--downloadonly"
	if isInstalled("apt-get") {
		command, download = []string{"apt-get", "install", "--yes", "--no-install-recommends", "--option=DPkg::Lock::Timeout=120"}, "--download-only"
	}
	if onlyDownload {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, downloadTimeout)
		defer cancel()
		command = append(command, download)
		_, _ = run(ctx, "apt-get", "update") // A new system has no package lists. Any real problem shows below.
	}
	if _, err := run(ctx, append(command, missing...)...); err != nil {
		return fmt.Errorf("install %s from the distribution's media, because the package sources do not work: %w", strings.Join(missing, " and "), err)
	}
	return nil
}

// files returns the wanted files of this host. The scripts include the units' drop-ins.
func (e *endpoint) files(ctx context.Context, program string) (haproxy, keepalived file, scripts []file, err error) {
	p, err := e.readPlatform(ctx)
	haproxy, haproxyErr := e.haproxyConfig(p)
	keepalived, keepalivedErr := e.keepalivedConfig(p)
	return haproxy, keepalived, append(e.scripts(program), e.dropIns(p)...), errors.Join(err, haproxyErr, keepalivedErr)
}

// isCurrent reports whether install has nothing to do.
func (e *endpoint) isCurrent(ctx context.Context, program string) bool {
	haproxy, keepalived, scripts, err := e.files(ctx, program)
	return err == nil && isRunningWith(ctx, "haproxy", haproxy) && isRunningWith(ctx, "keepalived", keepalived) &&
		!slices.ContainsFunc(scripts, func(f file) bool { return !f.isCurrent() }) && e.checkState(ctx) == nil
}

func isRunningWith(ctx context.Context, unit string, f file) bool {
	return f.isCurrent() && isActive(ctx, unit) && isEnabled(ctx, unit)
}

// install makes this host one of those that share the address, or repairs it. It returns when this host holds the address,
// or could take it from another. program is the path of mqcluster. It can be repeated, and disconnects no client.
func (e *endpoint) install(ctx context.Context, progress io.Writer, program string) error {
	// A refusal must leave no part of an endpoint behind, for which the nodes would raise an alarm.
	if !hasEndpoint() {
		if err := e.checkHolderIsHeard(); err != nil {
			return err
		}
	}
	if err := installServices(ctx, false); err != nil {
		return err
	}
	haproxy, keepalived, scripts, err := e.files(ctx, program)
	for _, script := range scripts {
		err = errors.Join(err, script.write())
	}
	if err != nil {
		return err
	}
	// The nodes raise no alarm about a host that is being installed.
	if err := errors.Join(record(ctx, "install", "START"), systemctl(ctx, "daemon-reload")); err != nil {
		return err
	}
	defer func() { _ = record(context.WithoutCancel(ctx), "install", "END") }() // The start also expires.
	if err := e.startHAProxy(ctx, progress, haproxy); err != nil {
		return err
	}
	return e.startKeepalived(ctx, progress, keepalived)
}

func (e *endpoint) startHAProxy(ctx context.Context, progress io.Writer, haproxy file) error {
	if _, err := run(ctx, checkScript); err != nil && haproxy.isCurrent() && !holds(e.address) {
		// It may hang, and has no clients. The first call fails if it does not run, and any other problem shows below.
		_ = systemctl(ctx, "kill", "--signal=KILL", "haproxy")
		_ = systemctl(ctx, "stop", "haproxy")
	}
	if !isRunningWith(ctx, "haproxy", haproxy) {
		if err := configureService(ctx, "haproxy", haproxy); err != nil {
			return err
		}
	}
	err := await(ctx, progress, serviceTimeout, func() error { _, err := run(ctx, checkScript); return err })
	if err != nil {
		return withJournal(ctx, "haproxy", fmt.Errorf("HAProxy does not run, or reaches no node's port %s: check the firewall and SELinux", e.healthPort))
	}
	return nil
}

func (e *endpoint) startKeepalived(ctx context.Context, progress io.Writer, keepalived file) error {
	if err := e.resetKeepalived(ctx); err != nil {
		return err
	}
	if !isRunningWith(ctx, "keepalived", keepalived) {
		if err := e.checkHolderIsHeard(); err != nil {
			return err
		}
		if err := configureService(ctx, "keepalived", keepalived); err != nil {
			return err
		}
	}
	err := await(ctx, progress, serviceTimeout, func() error {
		if err := e.checkState(ctx); err != nil {
			return err
		}
		if owner, err := e.otherOwner(); err != nil || owner != "" || holds(e.address) {
			return err
		}
		return fmt.Errorf("no host holds the address %s", e.address)
	})
	if err != nil {
		return withJournal(ctx, "keepalived", err)
	}
	return nil
}

// otherOwner returns the MAC address of another machine that has the floating address, or "".
func (e *endpoint) otherOwner() (string, error) {
	name, err := e.floatingInterface()
	if err != nil {
		return "", err
	}
	return findOwner(name, e.address)
}

// checkHolderIsHeard returns an error if keepalived would take an address that another machine has.
func (e *endpoint) checkHolderIsHeard() error {
	if holds(e.address) {
		return nil
	}
	if owner, err := e.otherOwner(); err != nil || owner == "" {
		return err
	}
	if heard, err := hearsVRRP(e.own.addr); err != nil || heard {
		return err
	}
	return fmt.Errorf("the address %s is in use, and this host receives no VRRP advertisements for it: "+
		"if one of the cluster's hosts holds it, install the endpoint there first, and allow IP protocol 112 between the hosts", e.address)
}

// configureService writes a service's file, enables the service, and reloads or starts it. After a failure the previous file is
// back, so that a repetition sees that there is work to do.
func configureService(ctx context.Context, unit string, f file) error {
	undo, err := f.replace()
	if err != nil {
		return err
	}
	_ = systemctl(ctx, "reset-failed", unit) // Earlier failures may have reached the limit of starts.
	if err := errors.Join(systemctl(ctx, "enable", unit), systemctl(ctx, "reload-or-restart", unit)); err != nil {
		return withJournal(ctx, unit, errors.Join(err, undo()))
	}
	return nil
}

// hasEndpoint reports whether this host has any part of an endpoint that this package installed.
func hasEndpoint() bool { return isOurs(HAProxyFile) || isOurs(KeepalivedFile) }

// RemoveEndpoint stops and disables the services that install has configured, and deletes their files.
func RemoveEndpoint(ctx context.Context) error {
	for i, path := range []string{KeepalivedFile, HAProxyFile} {
		if !isOurs(path) {
			continue
		}
		if err := systemctl(ctx, "disable", "--now", endpointServices[i]); err != nil {
			return err
		}
		if err := os.Rename(path+savedSuffix, path); err != nil {
			if err := os.Remove(path); err != nil {
				return err
			}
		}
	}
	var err error
	for _, path := range []string{checkScript, takeoverScript, floating.RecordScript, floating.RunDir, keepalivedDropIn, haproxyDropIn} {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return errors.Join(err, systemctl(ctx, "daemon-reload"))
}
