package access

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// aclCase is one test case in the YAML file of acl test.
type aclCase struct {
	Subject  string      `yaml:"subject"`
	Client   string      `yaml:"client"`
	Action   string      `yaml:"action"`
	Topic    string      `yaml:"topic"`
	Expected string      `yaml:"expected"`
	Cert     aclCaseCert `yaml:"cert"`
	Roles    []string    `yaml:"roles"`
}

type aclCaseCert struct {
	CN  string `yaml:"cn"`
	O   string `yaml:"o"`
	OU  string `yaml:"ou"`
	DNS string `yaml:"san.dns"`
}

func aclTestCommand(r *cli.Remote) *cobra.Command {
	var rules string
	cmd := &cobra.Command{
		Use:   "test FILE",
		Short: "Test ACL rules against a file of expected results",
		Long: `Tests the current ACL rules, or the proposed rules given with --rules, against a list
of actions that should be allowed or denied. The command fails if any case has an
unexpected result. It changes nothing. The file is a YAML list:

  - {subject: user:dev1, client: dev1, action: publish, topic: plant/dev1/t, expected: allow}
  - {subject: user:dev1, client: dev1, action: subscribe, topic: 'plant/#', expected: deny}
  - {subject: anonymous, action: publish, topic: plant/x, expected: deny}
  - {subject: user:gw, action: publish, topic: plant/hall7/t, cert: {ou: hall7}, expected: allow}

subscribe is allowed if the SUBSCRIBE is accepted and messages are delivered; the actions
request and receive test one of these halves. If only some topics of a filter are
delivered, expect partial; allow passes too, with a warning.

The cert key accepts cn, o, ou and san.dns, and the roles key lists the roles that a
JWT would supply. The --rules file maps subjects to lists of rules. For the test, these
replace the current rules of those subjects; all other subjects keep their rules:

  role:sensors: ['allow publish plant/%c/#']
  user:old: []`,
		Example: "  mqcluster acl test expectations.yaml\n  mqcluster acl test expectations.yaml --rules new-rules.yaml -o json",
		RunE: func(cmd *cobra.Command, args []string) error {
			var test api.AclTest
			cases, err := readCases(r.Console, args[0])
			if err != nil {
				return err
			}
			if test.Cases = cases; rules != "" {
				if test.Rules, err = readRuleSets(r.Console, rules); err != nil {
					return err
				}
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				results, err := c.TestAcl(ctx, test)
				if err != nil {
					return err
				}
				return reportACLTest(r, test.Cases, results)
			})
		},
	}
	cmd.Flags().StringVar(&rules, "rules", "", "YAML file of rules to test instead of the current ones, or - for standard input")
	return cmd
}

// reportACLTest prints the results of acl test, and returns an error if any case failed.
func reportACLTest(r *cli.Remote, cases []api.AclCase, results []api.AclCaseResult) error {
	type line struct {
		Case   int  `json:"case"`
		Passed bool `json:"passed"`
		api.AclCase
		Reason string `json:"reason"`
	}
	lines, failed := []line{}, 0
	for i, result := range results {
		if !result.Passed {
			failed++
		} else if result.Partial && !cases[i].Partial {
			fmt.Fprintf(r.Err, "warning: case %d is allowed only in part: %s\n", i+1, cli.Printable(result.Reason))
		}
		if !result.Passed || r.JSON() {
			lines = append(lines, line{i + 1, result.Passed, cases[i], result.Reason})
		}
	}
	err := r.Show(lines, nil, func() {
		for _, l := range lines {
			expected := map[bool]string{true: "allow", false: "deny"}[l.Allowed]
			if l.Partial {
				expected = "partial"
			}
			fmt.Fprintf(r.Out, "case %d failed: expected %s for %s %q, but %s\n",
				l.Case, expected, l.Action, l.Topic, cli.Printable(l.Reason))
		}
		if failed == 0 {
			fmt.Fprintf(r.Out, "%d cases passed\n", len(results))
		}
	})
	if err == nil && failed > 0 {
		return fmt.Errorf("%d of %d cases failed", failed, len(results))
	}
	return err
}

// readYAML decodes the first YAML document of a file, or of standard input for -, and rejects unknown keys.
func readYAML(a *cli.Console, path string, into any) error {
	text, err := a.ReadText(path, cli.MaxText)
	if err != nil {
		return fmt.Errorf("cannot read the file: %w", err)
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(into); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("%s does not have the expected format: %w", path, err)
	}
	return nil
}

func readCases(a *cli.Console, path string) ([]api.AclCase, error) {
	var cases []aclCase
	if err := readYAML(a, path, &cases); err != nil {
		return nil, err
	}
	if len(cases) == 0 {
		return nil, fmt.Errorf("%s contains no test cases: see mqcluster acl test --help", path)
	}
	out := make([]api.AclCase, 0, len(cases))
	for i, c := range cases {
		user, named := strings.CutPrefix(c.Subject, "user:")
		if !named && c.Subject != "anonymous" {
			return nil, fmt.Errorf("case %d: subject %q is neither user:NAME nor anonymous", i+1, c.Subject)
		}
		if !named {
			user = ""
		}
		if c.Expected != "allow" && c.Expected != "deny" && c.Expected != "partial" {
			return nil, fmt.Errorf("case %d: expected is %q: use allow, deny or partial", i+1, c.Expected)
		}
		out = append(out, api.AclCase{
			AclQuestion: api.AclQuestion{User: user, Client: c.Client, Action: c.Action, Topic: c.Topic, Cert: api.AclCert(c.Cert), Roles: c.Roles},
			Allowed:     c.Expected != "deny", Partial: c.Expected == "partial",
		})
	}
	return out, nil
}

func readRuleSets(a *cli.Console, path string) (out []api.Acl, err error) {
	sets := map[string][]string{}
	if err := readYAML(a, path, &sets); err != nil {
		return nil, err
	}
	for _, subject := range slices.Sorted(maps.Keys(sets)) {
		out = append(out, api.Acl{Subject: subject, Rules: sets[subject]})
	}
	return out, nil
}

// readCertNames returns the fields that ACL placeholders can use, from the first certificate in a PEM file.
func readCertNames(path string) (api.AclCert, error) {
	certs, err := mtls.ReadCertificates(path)
	if err != nil {
		return api.AclCert{}, err
	}
	c := certs[0]
	first := func(all []string) string { return strings.Join(all[:min(1, len(all))], "") }
	return api.AclCert{
		CN: c.Subject.CommonName, O: first(c.Subject.Organization), OU: first(c.Subject.OrganizationalUnit), DNS: first(c.DNSNames),
	}, nil
}
