package mqttclient

import (
	"io"
	"os"
	"testing"

	"github.com/eclipse/paho.golang/paho"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/test/support/terminal"
)

// TestPayloadsToTerminal: sub gives a program the payload as it is, and a terminal none
// of what would move its cursor. A topic is one word of a line for both.
func TestPayloadsToTerminal(t *testing.T) {
	publish := &paho.Publish{Topic: "t\x1b[2J\nu", Payload: []byte("x\x1b[2J\u009b\n\xff")}
	print := func(out *os.File, verbose bool) {
		t.Helper()
		app := &cli.Console{Out: cli.NewEscapingWriter(out)}
		s := &subscriber{app: app, out: cli.Output{Console: app}, verbose: verbose, payloadOut: app.PayloadOut()}
		if err := s.print(publish); err != nil {
			t.Fatal(err)
		}
	}
	person, program := terminal.Open(t)
	reader, pipe, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	defer pipe.Close()
	for _, tt := range []struct {
		from, to *os.File
		verbose  bool
		want     string
	}{
		{reader, pipe, false, "x\x1b[2J\u009b\n\xff\n"},
		{reader, pipe, true, `t\u001b[2J\u000au ` + "x\x1b[2J\u009b\n\xff\n"},
		{person, program, false, `x\u001b[2J\u009b` + "\r\n" + `\xff` + "\r\n"}, // a terminal adds the CR
		{person, program, true, `t\u001b[2J\u000au x\u001b[2J\u009b` + "\r\n" + `\xff` + "\r\n"},
	} {
		print(tt.to, tt.verbose)
		got := make([]byte, len(tt.want))
		if _, err := io.ReadFull(tt.from, got); err != nil || string(got) != tt.want {
			t.Errorf("%q, want %q: %v", got, tt.want, err)
		}
	}
}
