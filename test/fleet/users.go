package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// auditor is the user that looks at the retained states in the end.
const auditor = "auditor"

// makeUsers sets the rules, and has each node import its share of the users: a node hashes
// passwords on half of the cores only.
func (p *fleet) makeUsers(ctx context.Context) error {
	began := time.Now()
	all := p.cluster.Nodes
	for r, lines := range rules {
		if _, err := p.cluster.RunCommand(ctx, "", append([]string{"acl", "set", "role:" + r.String(), "--data-dir", all[0].Dir}, lines...)...); err != nil {
			return err
		}
	}
	shares := make([]map[role][]string, len(all))
	for i := range shares {
		shares[i] = map[role][]string{}
	}
	shares[0][dashboard] = []string{auditor}
	for n := range p.plan.all() {
		r, _ := p.plan.place(n)
		share := shares[n%len(all)]
		share[r] = append(share[r], p.plan.name(n))
	}
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, n := range all {
		wg.Go(func() { errs[i] = p.importUsers(ctx, n.Name, n.Dir, shares[i]) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	p.say("%d users were imported in %.1f s", p.plan.all()+1, time.Since(began).Seconds())
	return nil
}

// importUsers has a node import a file of users for each role.
func (p *fleet) importUsers(ctx context.Context, node, dir string, users map[role][]string) error {
	for r, names := range users {
		var text bytes.Buffer
		for _, name := range names {
			fmt.Fprintf(&text, "%s:%s\n", name, p.plan.password(name))
		}
		file := filepath.Join(p.dir, fmt.Sprintf("%s-%s.users", node, r))
		if err := os.WriteFile(file, text.Bytes(), 0o600); err != nil {
			return err
		}
		if _, err := p.cluster.RunCommand(ctx, "", "user", "import", file, "--role", r.String(), "--timeout", "2m", "--data-dir", dir); err != nil {
			return err
		}
	}
	return nil
}
