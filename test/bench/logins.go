package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/csv"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// loginsCase compares how long users with generated passwords need to log in after all nodes were
// killed, and again when the nodes have seen the passwords.
func (s *starter) loginsCase() bench.Case {
	return bench.Case{Name: "logins", Fresh: true, Run: func(ctx context.Context, t bench.Target, _ loadgen.Config) (report loadgen.Report, err error) {
		c := s.clusters[t.Name]
		if c == nil {
			return report, errors.New("this case needs mqcluster")
		}
		ctx, cancel := context.WithTimeout(ctx, returnWithin)
		defer cancel()
		users, err := generateUsers(ctx, c, "device", cmp.Or(s.devices, 1000))
		if err != nil {
			return report, err
		}
		c.Kill()
		for _, n := range c.Nodes {
			if err := n.Start(); err != nil {
				return report, err
			}
		}
		if err := awaitWhole(ctx, c); err != nil {
			return report, err
		}
		s.settle()
		cold, coldErr := logInAll(ctx, t.Addrs, users)
		s.settle()
		warm, warmErr := logInAll(ctx, t.Addrs, users)
		report.AddFigure("users", "", float64(len(users)))
		report.AddFigure("cold", "s", cold.Seconds())
		report.AddFigure("warm", "s", warm.Seconds())
		report.AddFigure("cold against warm", "×", cold.Seconds()/warm.Seconds())
		return report, errors.Join(coldErr, warmErr)
	}}
}

// generateUsers imports users, and returns the name and the generated password of each.
func generateUsers(ctx context.Context, c *localcluster.Cluster, prefix string, count int, flags ...string) ([][]string, error) {
	var table strings.Builder
	table.WriteString("name,password\n")
	for i := range count {
		fmt.Fprintf(&table, "%s%d,\n", prefix, i)
	}
	dir := filepath.Join(c.Dir, "secrets-"+prefix)
	args := []string{"user", "import", "-", "--generate-passwords", "--dir", dir, "--timeout", returnWithin.String(), "--data-dir", c.Nodes[0].Dir}
	if _, err := c.RunCommand(ctx, table.String(), append(args, flags...)...); err != nil {
		return nil, err
	}
	file, err := os.Open(filepath.Join(dir, "passwords.csv"))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	rows, err := csv.NewReader(file).ReadAll()
	if err != nil {
		return nil, err
	}
	if len(rows) != 1+count {
		return nil, fmt.Errorf("%s has %d lines for %d users", file.Name(), len(rows), count)
	}
	return rows[1:], nil
}

// logInAll logs the users in and out, 50 at a time and on all nodes in turn.
func logInAll(ctx context.Context, addrs []string, users [][]string) (time.Duration, error) {
	began := time.Now()
	_, err := make(fleet, len(users)).each(50, func(i int, _ *device) error {
		for attempt := 0; ; attempt++ {
			err := logInOnce(ctx, addrs[i%len(addrs)], nil, users[i][0], users[i][1])
			if err == nil || attempt == 20 || !deviceBackoff.Wait(ctx, attempt) {
				return err
			}
		}
	})
	return time.Since(began), err
}

func logInOnce(ctx context.Context, address string, config *tls.Config, name, password string) error {
	c, err := rawmqtt.Dial(ctx, address, config, 4)
	if err != nil {
		return err
	}
	defer c.Close()
	c.Timeout = connectTimeout
	ack, err := c.Connect(rawmqtt.Connect{ClientID: name, CleanStart: true, Username: &name, Password: &password})
	if err != nil {
		return err
	}
	if ack.Reason != 0 {
		return fmt.Errorf("%s was refused with code %d", name, ack.Reason)
	}
	return c.Disconnect(0)
}
