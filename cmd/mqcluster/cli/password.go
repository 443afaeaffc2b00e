package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/mqcluster/mqcluster/internal/escape"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// maxSecretBytes is the length of the longest password that MQTT can carry [MQTT-1.5.6].
const maxSecretBytes = 65535

// PasswordFlags holds --password-file and --stdin. A password is never accepted as an argument.
type PasswordFlags struct {
	File  string
	stdin bool
}

func (p *PasswordFlags) AddFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&p.File, "password-file", "", "file whose first line is the password")
	cmd.Flags().BoolVar(&p.stdin, "stdin", false, "read the password from standard input")
	RefusePassword(cmd.Flags(), "password", "")
}

// RefusePassword adds a hidden flag that always fails with ErrPasswordArgument.
func RefusePassword(flags *pflag.FlagSet, name, letter string) {
	refuse := func(string) error { return ErrPasswordArgument }
	flags.VarP(flagValue{"never", func() string { return "" }, refuse}, name, letter, "")
	_ = flags.MarkHidden(name)
}

// ErrPasswordArgument rejects a password on the command line. It omits the value, to keep it out of logs.
var ErrPasswordArgument error = UsageError{errors.New("a password on the command line is visible to every user of this machine: use --password-file, standard input or the prompt")}

// ReadNew reads a new password from the file or standard input, or else prompts for it twice.
func (p *PasswordFlags) ReadNew(a *Console) ([]byte, error) {
	if p.File != "" || p.stdin {
		secret, err := p.Read(a)
		if endsWithBlank(secret) {
			fmt.Fprintln(a.Err, "warning: the password ends with whitespace, which is treated as part of the password")
		}
		return secret, err
	}
	first, err := a.Prompt("New password: ")
	if err != nil {
		return nil, err
	}
	second, err := a.Prompt("Repeat the password: ")
	if err != nil {
		return nil, err
	}
	defer clear(second)
	if !bytes.Equal(first, second) {
		return nil, errors.New("the passwords do not match: nothing was changed; try again")
	}
	return checkSecretLength(first)
}

// Read reads the password from the file or standard input, or else prompts for it once.
func (p *PasswordFlags) Read(a *Console) ([]byte, error) {
	if p.File == "" && !p.stdin {
		return a.Prompt("Password: ")
	}
	return p.readDecoded(a, textfile.Decode)
}

func (p *PasswordFlags) readDecoded(a *Console, decode func([]byte) ([]byte, error)) ([]byte, error) {
	if p.File != "" && p.stdin {
		return nil, Usagef("--password-file and --stdin are mutually exclusive: specify only one")
	}
	if p.stdin || p.File == "-" {
		return ReadSecret(a.In, decode)
	}
	file, err := os.Open(p.File)
	if err != nil {
		return nil, fmt.Errorf("cannot read the password file: %w", err)
	}
	defer file.Close()
	secret, err := ReadSecret(file, decode)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.File, err)
	}
	return secret, nil
}

// Prompt prints question and reads a password from the terminal, without echo.
func (a *Console) Prompt(question string) ([]byte, error) {
	file, is := a.In.(*os.File)
	if !is || !term.IsTerminal(int(file.Fd())) {
		return nil, errors.New("cannot prompt for the password without a terminal: use --password-file or --stdin")
	}
	fmt.Fprint(a.Err, question)
	// A signal that ends the process must not leave the terminal without echo.
	before, err := term.GetState(int(file.Fd()))
	if err != nil {
		return nil, fmt.Errorf("cannot read from the terminal: %w", err)
	}
	text, err := term.ReadPassword(int(file.Fd()))
	_ = term.Restore(int(file.Fd()), before)
	fmt.Fprintln(a.Err)
	if err != nil {
		return nil, fmt.Errorf("cannot read the password: %w", err)
	}
	return text, nil
}

// ReadPassphrase reads a one-line passphrase from a file, or from standard input if path is -.
func (a *Console) ReadPassphrase(path string) ([]byte, error) {
	p := PasswordFlags{File: path}
	return p.readDecoded(a, func(data []byte) ([]byte, error) { return textfile.DecodePassphrase(data), nil })
}

// ReadSecret reads r and converts its text with decode. The result must be a single line that is not empty.
func ReadSecret(r io.Reader, decode func([]byte) ([]byte, error)) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, 3*maxSecretBytes)) // UTF-16 can take two bytes for each byte of UTF-8.
	if err != nil {
		return nil, fmt.Errorf("cannot read the secret: %w", err)
	}
	text, err := decode(data)
	if err != nil {
		return nil, fmt.Errorf("the secret %w", err)
	}
	line, rest, _ := bytes.Cut(text, []byte("\n"))
	if len(bytes.TrimSpace(rest)) > 0 {
		return nil, errors.New("the secret has more than one line: the file or stream must contain a single line")
	}
	return checkSecretLength(line)
}

func endsWithBlank(secret []byte) bool {
	return bytes.HasSuffix(secret, []byte(" ")) || bytes.HasSuffix(secret, []byte("\t"))
}

func checkSecretLength(text []byte) ([]byte, error) {
	switch {
	case len(text) == 0:
		return nil, errors.New("the secret must not be empty")
	case len(text) > maxSecretBytes:
		return nil, fmt.Errorf("the secret exceeds the MQTT limit of %d bytes: use a shorter one", maxSecretBytes)
	}
	return text, nil
}

// ShellQuote quotes text, if necessary, so that a POSIX shell reads it as one word.
func ShellQuote(text string) string { return escape.ShellWord(text) }
