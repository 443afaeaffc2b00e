package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestAllowedOriginValues(t *testing.T) {
	for value, valid := range map[string]bool{
		`"*"`: true, `"null"`: true, `"file://"`: true, `https://*.example.org`: true, `"http://[::1]:8080"`: true,
		`null`: false, `""`: false, `app.example.org`: false, `"https://"`: false,
	} {
		file := filepath.Join(t.TempDir(), FileName)
		text := "listeners: [{kind: wss, address: ':8084', allowed_origins: [" + value + "]}]\n"
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		l, err := Load(Input{File: file, Env: []string{"MQCLUSTER_NODE_ID=a"}})
		switch {
		case valid && (err != nil || l.Listeners[0].AllowedOrigins[0] != strings.Trim(value, `"`)):
			t.Errorf("%s is not read: %v", value, err)
		case !valid && (err == nil || !strings.Contains(err.Error(), "allowed_origins")):
			t.Errorf("%s: got %v, want a refusal that names the key", value, err)
		}
	}
}
