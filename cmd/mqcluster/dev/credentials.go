package dev

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

const (
	user      = "dev"
	subject   = "user:" + user
	tokenName = "mqcluster-dev" //nolint:gosec // the token's name, not its secret
)

// ensureUser creates or updates the dev user with the password in file, which is generated if it is
// missing, and returns the password. It adds ACL rules only if the user has none.
func ensureUser(ctx context.Context, console *cli.Console, client *api.Client, file string) (string, error) {
	if err := createIfMissing(file, strings.ToLower(rand.Text())+"\n"); err != nil {
		return "", err
	}
	secret, err := (&cli.PasswordFlags{File: file}).Read(console)
	if err != nil {
		return "", err
	}
	password := string(secret)
	// Check first, because a refused request is logged and audited.
	users, err := client.FindUsers(ctx, api.UserQuery{})
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(users, func(u api.User) bool { return u.Name == user }) {
		_, err = client.SetUser(ctx, api.UserSet{Name: user, Password: []byte(password)})
	} else {
		_, err = client.AddUser(ctx, api.UserAdd{Name: user, Password: []byte(password)})
	}
	if err != nil {
		return "", err
	}
	acls, err := client.ListAcls(ctx)
	if err == nil && !slices.ContainsFunc(acls, func(a api.Acl) bool { return a.Subject == subject }) {
		_, err = client.AddAcl(ctx, api.Acl{Subject: subject, Rules: []string{"allow both #", "allow subscribe $SYS/#"}})
	}
	return password, err
}

// ensureToken returns the API token in the file. If the file or the token is gone, it creates
// a new one and removes its predecessor. The token does not expire, so the link can be bookmarked.
func ensureToken(ctx context.Context, client *api.Client, file string) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	saved := strings.TrimSpace(string(text))
	tokens, err := client.ListAPITokens(ctx)
	if err != nil {
		return "", err
	}
	for _, t := range tokens {
		if t.Name != tokenName {
			continue
		}
		if strings.Contains(saved, "."+t.ID+".") {
			return saved, nil
		}
		if _, err := client.RemoveAPIToken(ctx, t.ID); err != nil {
			return "", err
		}
	}
	created, err := client.CreateAPIToken(ctx, api.APITokenRequest{Name: tokenName, Role: api.RoleAdmin})
	if err != nil {
		return "", err
	}
	return created.Token, atomicfile.Write(file, 0o600, []byte(created.Token+"\n"))
}
