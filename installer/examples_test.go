package installer

import (
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// TestListenerExamplesSuitTheTutorial judges each example of the manual as endpoint install does on the tutorial's first server.
func TestListenerExamplesSuitTheTutorial(t *testing.T) {
	tutorial, err := parseSite(siteWith(`"settings": null`))
	require.NoError(t, err)
	unit, err := os.ReadFile("../deploy/systemd/mqcluster.service")
	require.NoError(t, err)
	pages, err := filepath.Glob("../docs/*/*.md")
	require.NoError(t, err)
	block, examples := regexp.MustCompile("(?s)```yaml[^\n]*(\n.*?)```"), 0
	for _, page := range pages {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, m := range block.FindAllStringSubmatch(string(text), -1) {
			if !strings.Contains(m[1], "\nlisteners:") {
				continue
			}
			examples++
			cfg := loadConfig(t, strings.Replace(m[1], "age1...", "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p", 1))
			cfg.Node.ID, cfg.Health.Listen = "a", "10.0.0.1:9883"
			if e, err := newEndpoint(netip.MustParseAddr(tutorial.Address), tutorial.servers(), &cfg.Config); err != nil || len(e.ports) != len(cfg.Listeners) {
				t.Errorf("%s: HAProxy does not serve every listener: %v", page, err)
			}
			for _, l := range cfg.Listeners {
				if portOf(l) == clientPort && !l.TLS.RequireClientCert {
					t.Errorf("%s drops require_client_cert", page)
				}
			}
			if dir := cfg.Backup.Directory; dir != "" && !strings.Contains(string(unit), "\nReadWritePaths=-"+dir+"\n") {
				t.Errorf("%s: the service may not write to %s", page, dir)
			}
			if !strings.Contains(page, "get-started") && !regexp.MustCompile(`Terraform\s(overwrites|会覆盖)`).Match(text) {
				t.Errorf("%s does not say that Terraform overwrites the file", page)
			}
		}
	}
	if examples < 8 {
		t.Errorf("only %d examples were found", examples)
	}
}
