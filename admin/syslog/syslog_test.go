package syslog

import (
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/mqcluster/mqcluster/api"
)

// rfc5424 is the form of a message with one element of structured data.
var rfc5424 = regexp.MustCompile(`^<(\d{1,3})>1 \d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z \S+ mqcluster \d+ audit \[audit@32473( [a-z]+="(?:[^"\\\]]|\\["\\\]])*")+\] \x{FEFF}.*$`)

func TestSyslogLine(t *testing.T) {
	s := &Sink{host: "host"}
	now := time.Date(2030, 1, 2, 3, 4, 5, 6000, time.UTC)
	for _, tt := range []struct {
		a       *api.Asked
		outcome string
		pri     string
		has     string
	}{
		{&api.Asked{Actor: "uid 0 (root)", Operation: "user/add", Subject: "dev1", Detail: "password"}, "", "109", "user/add dev1 by uid 0 (root) password: done"},
		{&api.Asked{Actor: "uid 7", Operation: "user/add", Subject: "dev1"}, "it exists", "108", "refused: it exists"},
		{&api.Asked{Actor: `a"b]c\`, Operation: "x", Subject: "two\nlines\x00"}, "", "109", `actor="a\"b\]c\\"`},
		{&api.Asked{Subject: "a\u009b2J\x1b[2J", Detail: "\x7f"}, "", "109", `subject="a\\u009b2J\\u001b[2J"`},
		{&api.Asked{Subject: "a\u009b2J", Detail: "\x7f"}, "", "109", `a\u009b2J by \u007f: done`},
		{&api.Asked{Subject: strings.Repeat("\x01", 9000), Detail: "x"}, "", "109", ""},
		{&api.Asked{Subject: strings.Repeat("ü", 9000), Detail: strings.Repeat("x", 9000)}, "", "109", ""},
	} {
		line := string(s.formatLine(now, tt.a, tt.outcome))
		m := rfc5424.FindStringSubmatch(line)
		if m == nil || m[1] != tt.pri || !strings.Contains(line, tt.has) || len(line) > maxLine || strings.ContainsFunc(line, unicode.IsControl) {
			t.Errorf("%d bytes: %q", len(line), line)
		}
	}
}

// TestSyslogSends: lines arrive by datagram, and what waits is sent before the end.
func TestSyslogSends(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	s := Open("unixgram", path, func(err error) { t.Error(err) })
	for range 3 {
		s.Send(&api.Asked{Actor: "a", Operation: "o", Subject: "s"}, "")
	}
	s.Close()
	local := regexp.MustCompile(`^<109>\w{3} [ \d]\d \d\d:\d\d:\d\d mqcluster\[\d+\]: \[audit@32473 actor="a" operation="o" subject="s"\] o s by a : done$`)
	buf := make([]byte, 4096)
	for range 3 {
		if err := l.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		n, err := l.Read(buf)
		if err != nil || !local.Match(buf[:n]) {
			t.Fatalf("%q %v", buf[:n], err)
		}
	}
	(*Sink)(nil).Send(&api.Asked{}, "") // nowhere
}
