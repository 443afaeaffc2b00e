package manifest

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// Resolver returns the secret that a reference names. A reference is file:PATH or env:NAME.
type Resolver func(reference string) (string, error)

// MapResolver looks references up in the secrets of a request. It reads no file or environment variable.
func MapResolver(secrets map[string]string) Resolver {
	return func(reference string) (string, error) {
		text, ok := secrets[reference]
		if !ok {
			return "", fault.SecretMissing.New(reference)
		}
		return text, nil
	}
}

// UnreadSecret is the placeholder that CheckOnly returns. It is valid as a password, a header and a URL.
const UnreadSecret = "https://secret.invalid/" //nolint:gosec // it is not a credential

// CheckOnly is a Resolver that checks the form of a reference, and reads nothing.
func CheckOnly(reference string) (string, error) {
	switch kind, name, _ := strings.Cut(reference, ":"); {
	case name == spec.StoredPlaceholder:
		return "", errors.New(spec.StoredPlaceholder + " is not possible here: name a file or an environment variable")
	case strings.ContainsAny(name, "\x00\r\n"), kind == "env" && strings.ContainsAny(name, "=$ "):
		return "", errors.New("the reference is malformed: give only the name of the file or environment variable")
	}
	return UnreadSecret, nil
}

// LocalResolver reads secrets from local files and the environment. It is never used for a remote caller.
type LocalResolver struct {
	Dir    string // of relative paths
	Getenv func(name string) (string, bool)
	// BeforeRead, if set, is called with each path before it is read.
	BeforeRead func(path string)
	// Secrets caches the resolved secrets by reference. A client sends them with its request.
	Secrets map[string]string
}

// Resolve returns the content of the file or environment variable, and caches it in l.Secrets.
func (l *LocalResolver) Resolve(reference string) (string, error) {
	text, known := l.Secrets[reference]
	if known {
		return text, nil
	}
	data, err := l.read(reference)
	if err != nil {
		return "", err
	}
	if l.Secrets == nil {
		l.Secrets = map[string]string{}
	}
	l.Secrets[reference] = string(data)
	return l.Secrets[reference], nil
}

func (l *LocalResolver) read(reference string) ([]byte, error) {
	kind, name, _ := strings.Cut(reference, ":")
	if kind == "env" {
		value, set := l.Getenv(name)
		if !set {
			return nil, fmt.Errorf("the environment variable %.80s is not set", name)
		}
		data, err := textfile.Decode([]byte(value))
		if err != nil {
			return nil, fmt.Errorf("the environment variable %.80s %w", name, err)
		}
		return data, nil
	}
	if !filepath.IsAbs(name) {
		name = filepath.Join(l.Dir, name)
	}
	if l.BeforeRead != nil {
		l.BeforeRead(name)
	}
	return textfile.Read(name, spec.MaxFileSize)
}

// Secret resolves a key that ends in _file or _env (kind "file" or "env") and trims trailing newlines.
// It records an error and returns false if the secret is unreadable, empty or, with oneLine, multi-line.
func (r *Reader) Secret(p Pair, kind string, oneLine bool) (string, bool) {
	name, ok := r.Text(p.Value, p.Key)
	if !ok {
		return "", false
	}
	text, err := r.resolve(kind + ":" + name)
	switch text = strings.TrimRight(text, "\r\n"); {
	case err != nil:
	case text == "":
		err = fmt.Errorf("%.200s is empty", name)
	case oneLine && strings.ContainsAny(text, "\r\n"):
		err = errors.New("the secret has more than one line: check that the reference is right")
	}
	if err != nil {
		r.Fail(p.Line, fault.AtKey.New(p.Key, err))
	}
	return text, err == nil
}
