package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// MaxText is the maximum size of a text input, such as a file of ACL rules or a token, in bytes.
const MaxText = 16 << 20

// ReadText reads a text file, or standard input for -, and converts it to UTF-8. Errors name the input.
func (a *Console) ReadText(path string, maxBytes int64) ([]byte, error) {
	if path != "-" {
		return textfile.Read(path, maxBytes)
	}
	text, err := textfile.ReadFrom(a.In, maxBytes)
	if err != nil {
		return nil, fmt.Errorf("standard input %w", err)
	}
	return text, nil
}

// ReadLines returns the trimmed lines of what ReadText reads, except empty ones and comments, which begin with #.
func (a *Console) ReadLines(path string) (lines []string, _ error) {
	text, err := a.ReadText(path, MaxText)
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	return lines, err
}

// ReadPayload returns the unmodified content of a file or, for -, of standard input.
func (a *Console) ReadPayload(path string) (payload []byte, err error) {
	if path == "-" {
		payload, err = io.ReadAll(a.In)
	} else {
		payload, err = os.ReadFile(path)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the payload: %w", err)
	}
	return payload, nil
}

// PrepareFile creates the directory of path, for its owner only, and checks that the file could
// be written. A command calls it before it does something whose result would otherwise be lost.
func PrepareFile(path string) error {
	if info, err := os.Lstat(path); err == nil && info.IsDir() {
		return fmt.Errorf("cannot write file %s: it is a directory", path)
	}
	var f *os.File
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		// This is the temporary name that atomicfile.Write uses. It may be too long even if path is not.
		f, err = os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*.partial")
	}
	if err == nil {
		err = errors.Join(f.Close(), os.Remove(f.Name()))
	}
	if err != nil {
		return fmt.Errorf("cannot write file %s: %w", path, err)
	}
	return nil
}

// BackupPaths is the annotation of a command that lists the arguments and flags which may be s3:// URLs.
const BackupPaths = "backup-paths"

// RefuseURLs returns a usage error if a flag or argument that takes a path contains a URL. It recognises them
// by name, so that new commands are covered. Configuration keys are checked by config.Load.
func RefuseURLs(cmd *cobra.Command, args []string) (err error) {
	check := func(name, value string) {
		checkPath := config.CheckPath
		if slices.Contains(strings.Fields(cmd.Annotations[BackupPaths]), name) {
			checkPath = config.CheckBackupPath
		}
		if problem := checkPath(value); problem != nil {
			err = Usagef("%s %w", name, problem)
		}
	}
	pathFlag := regexp.MustCompile(`(^|-)(file|dir|out)$|^(cafile|cert|key|csr|config|root|rules|users|markdown)$`)
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if strings.HasPrefix(f.Name, "bootstrap.") {
			return
		}
		if _, marked := f.Annotations[cobra.BashCompFilenameExt]; marked || f.Name == "history" || pathFlag.MatchString(f.Name) {
			check("--"+f.Name, f.Value.String())
		}
	})
	pathArg := regexp.MustCompile(`FILE|FOLDER|DIR`)
	for i, word := range strings.Fields(cmd.Use)[1:] {
		if name := pathArg.FindString(word); name != "" && i < len(args) {
			check(name, args[i])
		}
	}
	return err
}
