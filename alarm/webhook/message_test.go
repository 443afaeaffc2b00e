package webhook

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

var chatFormats = []string{Slack, Teams, DingTalk, WeCom, Feishu}

func TestEndReadsAsResolved(t *testing.T) {
	e := event()
	e.Event, e.Ended = api.AlarmEnded, e.Since.Add(90*time.Second)
	c := Config{Dashboard: "https://192.0.2.2/"}
	if p := c.chatMessage(e); !strings.HasPrefix(p.headline, "[Resolved] ") || !strings.HasSuffix(p.text, "after 1 minute 30 seconds.") || p.colour != "good" || p.links != nil {
		t.Errorf("got %+v", p)
	}
	e.Devices, e.Count, e.Latest = []string{"v1", "v2", "v 3", "v4"}, 12, e.Since
	for language, want := range map[string]string{
		"en": `It concerned v1, v2, "v 3" and 9 more. The devices or topics are back, or are no longer watched`,
		"zh": "持续 1 分钟 30 秒。涉及：v1、v2、“v 3”等。相关设备",
	} {
		if p := (Config{Language: language}).chatMessage(e); !strings.Contains(p.text, want) {
			t.Errorf("got %s, want %s", p.text, want)
		}
	}
}

// The text may be that of a stored record, so the chat message cannot rely on how names were written.
func TestNamesStayTextInChats(t *testing.T) {
	const name = "<!channel> <at user_id=\"all\"> @all @所有人 [a](https://192.0.2.9/x) www.evil.example evil.cn evil.example/x\n# big \u202e\x1b"
	e := event()
	e.Title, e.Text, e.TitleZH, e.TextZH, e.Cluster, e.Devices = name, name, name, name, name, []string{name}
	ended := e
	ended.Event = api.AlarmEnded
	for _, format := range chatFormats {
		for _, language := range []string{"en", "zh"} {
			body := string(Config{Format: format, Language: language}.encodeBody([]api.AlarmEvent{e, ended}, nil))
			for _, markup := range []string{"<!", "&lt;!", "<at", "@", "://192.0.2.9", "www.", "evil.", `\n#`, "\u202e", "\x1b"} {
				if strings.Contains(body, markup) || !strings.Contains(body, "channel") {
					t.Errorf("%s has %q, or lacks the name: %s", format, markup, body)
				}
			}
		}
	}
}

func TestOrdinaryTextIsUnchanged(t *testing.T) {
	const text = "Raise limits.memory, see apply.file and ca.pass_file, ask anna@plant or check 192.0.2.1:8883 and b3.env05 (3号楼走廊)."
	if got := plainText(text, maxChatText); got != text {
		t.Errorf("got %s", got)
	}
}

func TestChatHasOneTimeZone(t *testing.T) {
	e := event()
	e.Text = "It was rebuilt at 2001-09-09T01:46:40Z."
	p, at := Config{}.chatMessage(e), formatTime(e.Since)
	if p.text != "It was rebuilt at "+at+"." || !strings.Contains(p.footer, at) {
		t.Errorf("got %+v", p)
	}
}

func TestLinksToTheDashboard(t *testing.T) {
	const dashboard = "https://192.0.2.2:9443/"
	outage := event()
	outage.Direct = true
	for _, format := range chatFormats {
		c := Config{Format: format, Language: "zh", Dashboard: dashboard}
		body := string(c.encodeBody([]api.AlarmEvent{event()}, nil))
		for _, want := range []string{"在仪表盘中查看", dashboard + "#/alarms?id=7", dashboard + "#/alarms/runbook?name=k"} {
			if !strings.Contains(body, want) {
				t.Errorf("%s lacks %s: %s", format, want, body)
			}
		}
		if body := string(c.encodeBody([]api.AlarmEvent{outage}, nil)); strings.Contains(body, dashboard) || !strings.Contains(body, runbookZH) {
			t.Errorf("%s links to a dashboard that has no quorum: %s", format, body)
		}
	}
}
