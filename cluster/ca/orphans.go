package ca

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// revokeOrphanedCerts revokes the certificates of users that were removed below feature level 13, which a
// later user of the same name would inherit. It runs on the leader, and does nothing after one success.
func (a *Authority) revokeOrphanedCerts(ctx context.Context) error {
	if a.orphansRevoked {
		return nil
	}
	certs := slices.DeleteFunc(a.store.Certs(), func(c *logpb.Cert) bool { return c.Kind != KindClient })
	now := time.Now().Unix()
	suspect := func(c *logpb.Cert) bool { return len(c.KeyHash) == 0 && !c.Revoked && c.NotAfter >= now }
	if slices.ContainsFunc(certs, suspect) {
		past := newUserRemovals()
		if err := a.store.Audit(past.addRecord); err != nil {
			return err
		}
		for _, c := range past.orphanedCerts(certs, a.store.Policy()) {
			if !suspect(c) {
				continue
			}
			item := RevokeCommand(c)
			item.By = a.cluster.AuditInfo("node "+a.cluster.Node(), "cert/revoke", c.Serial, fmt.Sprintf("issued to the removed user %q", c.Subject))
			if err := a.cluster.Propose(ctx, item); err != nil {
				return err
			}
			a.log.Warn("revoked a certificate of a user that an older version removed", "user", c.Subject, "serial", c.Serial)
		}
	}
	a.orphansRevoked = true
	return nil
}

// userRemovals collects from the audit log which users were removed, and when they got certificates. It uses
// only the order of the records, because clocks may have been wrong and a mistake locks a device out.
type userRemovals struct {
	removed     map[string]bool // by name
	issuedSince map[string]int  // by name: certificates that operators issued after the last removal
	enrolled    map[string]bool // by serial: obtained by EST before the last removal
}

func newUserRemovals() *userRemovals {
	return &userRemovals{removed: map[string]bool{}, issuedSince: map[string]int{}, enrolled: map[string]bool{}}
}

// addRecord processes one audit record. Records must come newest first. It returns true to continue the scan.
func (p *userRemovals) addRecord(r *logpb.Audit) bool {
	switch operation, name := r.By.GetOperation(), r.By.GetSubject(); {
	case r.Outcome != "":
	case operation == "user/remove":
		p.removed[name] = true
	case operation == "cert/issue" && !p.removed[name]:
		p.issuedSince[name]++
	case operation == fsm.AuditEnrol && p.removed[name]:
		serial, _, _ := strings.Cut(strings.TrimPrefix(r.By.GetDetail(), "serial "), ",")
		p.enrolled[serial] = true
	}
	return true
}

// orphanedCerts returns the client certificates that belong to a removed user. It spares a name that an
// operator has added again, because older versions let a device keep its certificate that way.
func (p *userRemovals) orphanedCerts(certs []*logpb.Cert, policy *auth.Policy) (all []*logpb.Cert) {
	byName := map[string][]*logpb.Cert{}
	for _, c := range certs {
		if p.removed[c.Subject] {
			byName[c.Subject] = append(byName[c.Subject], c)
		}
	}
	for name, own := range byName {
		u, exists := policy.User(name)
		for _, c := range own {
			newer := 0
			for _, other := range own {
				if other.NotBefore > c.NotBefore {
					newer++
				}
			}
			if !exists && newer >= p.issuedSince[name] || p.enrolled[c.Serial] && (!exists || u.Source == auth.FromEnrolment) {
				all = append(all, c)
			}
		}
	}
	return all
}
