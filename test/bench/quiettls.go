package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

const quietTLS = "quiet-tls"

// quietTLSCase is quietCase for devices that each have a certificate and a password.
func (s *starter) quietTLSCase(length time.Duration) bench.Case {
	return bench.Case{Name: quietTLS, Fresh: true, Run: func(ctx context.Context, t bench.Target, cfg loadgen.Config) (report loadgen.Report, err error) {
		devices := cmp.Or(s.devices, quietDevices)
		a := accounts{TLS: &authorities{Roots: s.pki.authority.CertPEM()}}
		if a.TLS.CACert, a.TLS.CAKey, err = s.pki.authority.PEM(); err != nil {
			return report, err
		}
		switch c := s.clusters[t.Name]; {
		case c != nil:
			a.Users, err = generateUsers(ctx, c, "device", devices)
		case t.Name == "mosquitto":
			a.Users, err = s.addMosquittoUsers(ctx, t, devices)
		default:
			err = errors.New("this case needs mqcluster or mosquitto")
		}
		if err != nil {
			return report, err
		}
		t.Addrs = t.MutualAddrs
		if err := checkLogins(ctx, t.Addrs[0], a); err != nil {
			return report, err
		}
		return s.quietFleetCaseWith(quietTLS, devices, a, s.quietStory(length)).Run(ctx, t, cfg)
	}}
}

// addMosquittoUsers restarts Mosquitto with a password file, and returns the name and the password of each user.
func (s *starter) addMosquittoUsers(ctx context.Context, t bench.Target, count int) (users [][]string, err error) {
	var table strings.Builder
	for i := range count {
		users = append(users, []string{fmt.Sprint("device", i), rand.Text()})
		fmt.Fprintln(&table, strings.Join(users[i], ":"))
	}
	file, conf := filepath.Join(s.dirs[t.Name], "passwords"), filepath.Join(s.dirs[t.Name], "conf")
	text, err := os.ReadFile(conf)
	text = []byte(strings.Replace(string(text), "allow_anonymous true", "password_file "+file, 1))
	if err := errors.Join(err, os.WriteFile(conf, text, 0o644), os.WriteFile(file, []byte(table.String()), 0o600)); err != nil {
		return nil, err
	}
	if out, err := exec.CommandContext(ctx, "mosquitto_passwd", "-U", file).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("hash the passwords: %w: %s", err, out)
	}
	b := s.others[t.Name]
	b.Kill()
	if err := b.Start(); err != nil {
		return nil, err
	}
	return users, b.awaitListener(ctx, t.MutualAddrs[0])
}

// checkLogins fails unless the broker checks both the certificate and the password. One that skips either would seem cheaper.
func checkLogins(ctx context.Context, address string, a accounts) error {
	name, password := a.Users[0][0], a.Users[0][1]
	certificates, err := a.TLS.issuer()
	if err != nil {
		return err
	}
	config, err := certificates.config(name)
	if err != nil {
		return err
	}
	config.ClientSessionCache = nil // A resumed session needs no certificate.
	if err := logInOnce(ctx, address, config, name, password); err != nil {
		return fmt.Errorf("log in with a certificate and a password: %w", err)
	}
	if logInOnce(ctx, address, config, name, "wrong") == nil {
		return errors.New("the broker accepts a wrong password")
	}
	if config.Certificates = nil; logInOnce(ctx, address, config, name, password) == nil {
		return errors.New("the broker accepts a client without a certificate")
	}
	return nil
}
