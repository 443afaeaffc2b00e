package sheet

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// This file reads the data export of EMQX 4, and the user list that EMQX 5 imports. An export is one long line, so the
// users of a JSON file are numbered in their order, and that number takes the place of the line.

var beginsAsJSON = regexp.MustCompile(`^\s*(\[\s*)?\{\s*"|^\s*\[\s*\]\s*$`)

// isEMQXBackup reports whether data is compressed with gzip, a tar file, or an Erlang disk log. Those are the data export
// of EMQX 5, and what unpacking it gives.
func isEMQXBackup(data []byte) bool {
	const tarMagicOffset = 257
	rest := data[min(tarMagicOffset, len(data)):]
	return bytes.HasPrefix(data, []byte("\x1f\x8b")) || bytes.HasPrefix(data, []byte("\x01\x02\x03\x04")) ||
		bytes.HasPrefix(rest, []byte("ustar\x00")) || bytes.HasPrefix(rest, []byte("ustar  \x00"))
}

// emqxUser is a user in either file.
type emqxUser struct {
	// EMQX 5 has UserID. EMQX 4 has Login with a Type, or up to version 4.2 one of the other two.
	UserID                          string `json:"user_id"`
	Login, Type, Username, ClientID string
	Password, Salt                  string
	Hash                            string `json:"password_hash"`
	Superuser                       any    `json:"is_superuser"`
}

// emqxExport is the part of a JSON object that tells what it is.
type emqxExport struct {
	Mnesia     []emqxUser `json:"auth_mnesia"`
	ByUsername []emqxUser `json:"auth_username"`
	ByClientID []emqxUser `json:"auth_clientid"`
	Rules      []struct{} `json:"acl_mnesia"`
	Bans       []struct{} `json:"blacklist"`
	// Page is what the REST API returns.
	Page []emqxUser `json:"data"`
}

func readJSON(doc document, o Options) (*reader, error) {
	var list []emqxUser
	var export emqxExport
	target := any(&export)
	isList := strings.HasPrefix(strings.TrimSpace(doc.text), "[")
	if isList {
		target = &list
	}
	// The errors of package json quote the file, which may hold passwords.
	err := json.Unmarshal([]byte(doc.text), target)
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return nil, fault.SheetJSONInvalid.New(1 + strings.Count(doc.text[:syntax.Offset-1], "\n"))
	}
	r := newReader(doc, "json", o)
	switch {
	case err != nil, len(list) > 0 && list[0].UserID == "":
		return nil, fault.SheetJSONUnknown.New()
	case isList:
		for i, entry := range list {
			u, err := r.readEMQX5User(i+1, entry)
			r.addRow(i+1, u, err)
		}
		return r, nil
	case len(export.Page) > 0:
		return nil, fault.SheetWithoutPasswords.New()
	case export.Mnesia == nil && export.ByUsername == nil && export.ByClientID == nil:
		return nil, fault.SheetJSONUnknown.New()
	}
	return r, r.readEMQX4Export(export)
}

func (r *reader) readEMQX5User(number int, entry emqxUser) (User, error) {
	u := User{Name: entry.UserID}
	if entry.Superuser == true || entry.Superuser == "true" {
		r.addRowNote(number, superuserNote)
	}
	switch {
	case entry.Hash != "" && entry.Password != "":
		return u, errors.New("has both a password and a hash: keep one")
	case entry.Hash != "":
		err := r.readSecret(secret{text: entry.Hash, salt: entry.Salt, inHashColumn: true}, &u)
		return u, err
	case r.Hashes.Algorithm == "" && bareDigest.MatchString(entry.Password):
		return u, fault.RowHashUnknown.New("a password that looks like a hash")
	case entry.Password != "":
		err := r.readSecret(secret{text: entry.Password, salt: entry.Salt}, &u)
		return u, err
	}
	return u, nil
}

func (r *reader) readEMQX4Export(export emqxExport) error {
	entries := slices.Concat(export.Mnesia, export.ByUsername, export.ByClientID)
	if len(entries) == 0 {
		return fault.SheetWithoutUsers.New()
	}
	if len(export.Rules)+len(export.Bans) > 0 {
		r.Notes = append(r.Notes, fault.NoteColumns.New(fmt.Sprintf("the export's ACL rules (%d) and bans (%d)", len(export.Rules), len(export.Bans))))
	}
	isClientID := func(e emqxUser) bool { return e.Type == "clientid" || e.ClientID != "" }
	usernames := map[string]bool{}
	for _, e := range entries {
		if !isClientID(e) {
			usernames[cmp.Or(e.Login, e.Username)] = true
		}
	}
	for i, e := range entries {
		u := User{Name: cmp.Or(e.Login, e.Username, e.ClientID)}
		if isClientID(e) && usernames[u.Name] {
			r.addRowNote(i+1, "a password for a client ID is skipped, because a user has the same name")
			continue
		}
		if isClientID(e) {
			r.addRowNote(i+1, "a password for a client ID is imported as a user of that name, so the device must send its ID as its user name")
		}
		if e.Superuser == true {
			r.addRowNote(i+1, superuserNote)
		}
		err := r.readEMQX4Secret(e.Password, &u)
		r.addRow(i+1, u, err)
	}
	return nil
}

// emqx4Digests has the algorithms of EMQX 4 by the length of their hexadecimal digests.
var emqx4Digests = map[int]string{32: "md5", 40: "sha", 64: "sha256", 128: "sha512"}

func isEMQX4Digest(text string) bool {
	return emqx4Digests[len(text)] != "" && bareDigest.MatchString(text)
}

// readEMQX4Secret sets the user's hash from the base64 of four bytes of salt and the digest of salt and password. Early
// versions have no salt, or no base64 either. The format is that of emqx_auth_mnesia.erl in github.com/emqx/emqx.
func (r *reader) readEMQX4Secret(text string, u *User) error {
	const saltBytes = 4
	salt, sum, isPlain := "", text, r.Hashes.Algorithm == Plain
	if isPlain || !isEMQX4Digest(sum) {
		decoded, err := base64.StdEncoding.DecodeString(text)
		if err != nil || len(decoded) < saltBytes {
			return errors.New("has a password that is not in the format of EMQX 4")
		}
		if sum = string(decoded); isPlain || !isEMQX4Digest(sum) {
			salt, sum = sum[:saltBytes], sum[saltBytes:]
		}
	}
	switch {
	case isPlain: // The "digest" is the salt again, and the password.
		password, hasSalt := strings.CutPrefix(sum, salt)
		if u.Password = []byte(password); !hasSalt {
			return errors.New("has a hash, not a plain-text password: omit --hash-algorithm")
		}
		return nil
	case !isEMQX4Digest(sum):
		return errors.New("has no hash: if EMQX stores plain-text passwords, use --hash-algorithm plain")
	}
	var err error
	algorithm := cmp.Or(r.Hashes.Algorithm, emqx4Digests[len(sum)])
	if u.Hash, err = (auth.EMQX{Algorithm: algorithm, SaltPosition: auth.SaltPrefix}).Hash(sum, salt); err != nil {
		return fmt.Errorf("does not match --hash-algorithm, which this export does not need: %w", err)
	}
	return nil
}
