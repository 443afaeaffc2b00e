package webhook

import (
	"bytes"
	"encoding/json"
	"maps"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/escape"
)

// The values of Config.Format.
const (
	JSON     = "json"
	Slack    = "slack"
	Teams    = "teams"
	DingTalk = "dingtalk"
	WeCom    = "wecom"
	Feishu   = "feishu"
)

// These limits keep a section below Slack's 3,000 characters, and a call below 20 kB.
const (
	// MaxEvents is the largest number of events in one call.
	MaxEvents    = 8
	maxChatTitle = 200 // bytes
	maxChatText  = 900
)

// maxWeComText is the most bytes that WeCom accepts in a text message. One event always fits.
const maxWeComText = 2048

type jsonObject = map[string]any

// encodeBody returns the request body in the configured format. It uses only elements without markup, because
// client IDs and errors that others control must not be able to mention a channel or disguise a link. The only
// link is that to the runbook, which contains no such text.
// The fields of signature are added at the top level.
func (c Config) encodeBody(events []api.AlarmEvent, signature jsonObject) []byte {
	messages, content := c.chatMessages(events), jsonObject{"alarms": events}
	switch c.Format {
	case Slack:
		content = slackBody(messages)
	case Teams:
		content = teamsBody(messages)
	case DingTalk, WeCom:
		content = jsonObject{"msgtype": "text", "text": jsonObject{"content": joinMessages(messages)}}
	case Feishu:
		content = feishuBody(messages)
	}
	maps.Copy(content, signature)
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(content) // strings, numbers and times of this era cannot fail
	return b.Bytes()
}

// Capacity returns how many of the events, from the first, fit into one call.
func (c Config) Capacity(events []api.AlarmEvent) int {
	messages := c.chatMessages(events[:min(len(events), MaxEvents)])
	for c.Format == WeCom && len(messages) > 1 && len(joinMessages(messages)) > maxWeComText {
		messages = messages[:len(messages)-1]
	}
	return len(messages)
}

func (c Config) chatMessages(events []api.AlarmEvent) []chatMessage {
	messages := make([]chatMessage, len(events))
	for i, e := range events {
		if c.Format == WeCom {
			// Its plain text has tags for mentions and links, and no way to escape them.
			for _, text := range []*string{&e.Title, &e.TitleZH, &e.Text, &e.TextZH, &e.Cluster} {
				*text = strings.ReplaceAll(*text, "<", "＜")
			}
		}
		messages[i] = toChatMessage(e, c.Language == "zh")
	}
	return messages
}

// chatMessage is an alarm event as text for a chat service.
type chatMessage struct {
	headline, text, footer string
	colour                 string // of an Adaptive Card
	// runbookURL is empty in the end of an alarm. runbookLabel is the command that prints it, for a reader who is offline.
	runbookURL, runbookLabel string
}

func toChatMessage(e api.AlarmEvent, chinese bool) chatMessage {
	word := func(en, zh string) string {
		if chinese {
			return zh
		}
		return en
	}
	state, colour := word("Notice", "提示"), "accent"
	switch {
	case e.Event == api.AlarmEnded:
		state, colour = word("Resolved", "已恢复"), "good"
	case e.Level == api.AlarmCritical:
		state, colour = word("Critical", "严重"), "attention"
	case e.Level == api.AlarmWarning:
		state, colour = word("Warning", "警告"), "warning"
	}
	if e.Event == api.AlarmEscalated {
		state += word(", escalated", "，已升级")
	}
	const layout = "2006-01-02 15:04:05 -07:00"
	p := chatMessage{
		headline: "[" + state + "] " + auth.Shorten(escape.Line(word(e.Title, e.TitleZH)), maxChatTitle),
		text:     auth.Shorten(escape.Line(word(e.Text, e.TextZH)), maxChatText),
		colour:   colour,
	}
	if e.Event == api.AlarmEnded {
		// The text of the start, in the present tense, would read as if the cause persisted.
		p.text = word("Ended at ", "恢复时间 ") + e.Ended.Local().Format(layout) + word(", after ", "，持续 ") + e.Ended.Sub(e.Since).Round(time.Second).String()
		if !e.Latest.IsZero() {
			p.text += word(". The devices or topics are back, or are no longer watched (silenced or forgotten).",
				"。相关设备或主题已恢复，或已不再受监视（被静默或删除记录）。")
		}
	} else if p.runbookURL = word(e.Runbook, e.RunbookZH); p.runbookURL != "" {
		p.runbookLabel = "mqcluster runbook " + e.Kind
	}
	// Every message contains "mqcluster", which can serve as the keyword of a DingTalk or Feishu robot.
	footer := []string{"mqcluster", word("cluster ", "集群 ") + escape.Line(e.Cluster), word("since ", "开始时间 ") + e.Since.Local().Format(layout)}
	if e.ID != "" {
		footer = append(footer, word("alarm ", "告警 ")+e.ID)
	}
	p.footer = strings.Join(footer, " · ")
	return p
}

func slackBody(messages []chatMessage) jsonObject {
	plain := func(text string) jsonObject { return jsonObject{"type": "plain_text", "text": text, "emoji": false} }
	var headlines []string
	var blocks []jsonObject
	for _, p := range messages {
		headlines = append(headlines, p.headline)
		footer := []jsonObject{plain(p.footer)}
		if p.runbookURL != "" {
			footer = append(footer, jsonObject{"type": "mrkdwn", "text": "<" + p.runbookURL + "|" + p.runbookLabel + ">"})
		}
		blocks = append(blocks,
			jsonObject{"type": "section", "text": plain(p.headline + "\n" + p.text)},
			jsonObject{"type": "context", "elements": footer})
	}
	// Notifications show the top-level text, in which these three characters are markup.
	text := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;").Replace(strings.Join(headlines, "\n"))
	return jsonObject{"text": text, "mrkdwn": false, "blocks": blocks}
}

func teamsBody(messages []chatMessage) jsonObject {
	// Unlike a TextBlock, a RichTextBlock does not interpret Markdown.
	block := func(run jsonObject) jsonObject {
		run["type"] = "TextRun"
		return jsonObject{"type": "RichTextBlock", "inlines": []jsonObject{run}}
	}
	var body []jsonObject
	for _, p := range messages {
		body = append(body,
			block(jsonObject{"text": p.headline, "weight": "bolder", "color": p.colour}),
			block(jsonObject{"text": p.text}),
			block(jsonObject{"text": p.footer, "size": "small", "isSubtle": true}))
		if p.runbookURL != "" {
			body = append(body, block(jsonObject{"text": p.runbookLabel, "selectAction": jsonObject{"type": "Action.OpenUrl", "url": p.runbookURL}}))
		}
	}
	return jsonObject{"type": "message", "attachments": []jsonObject{{
		"contentType": "application/vnd.microsoft.card.adaptive",
		"contentUrl":  nil,
		"content":     jsonObject{"$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard", "version": "1.2", "body": body},
	}}}
}

// feishuBody returns a rich text message. Unlike a text message, it takes mentions and links only as elements.
func feishuBody(messages []chatMessage) jsonObject {
	var paragraphs [][]jsonObject
	for _, p := range messages {
		for _, line := range []string{p.headline, p.text, p.footer} {
			paragraphs = append(paragraphs, []jsonObject{{"tag": "text", "text": line}})
		}
		if p.runbookURL != "" {
			paragraphs = append(paragraphs, []jsonObject{{"tag": "a", "text": p.runbookLabel, "href": p.runbookURL}})
		}
	}
	// A post needs at least one language, and all readers see the only one.
	return jsonObject{"msg_type": "post", "content": jsonObject{"post": jsonObject{"zh_cn": jsonObject{"content": paragraphs}}}}
}

func joinMessages(messages []chatMessage) string {
	var parts []string
	for _, p := range messages {
		parts = append(parts, strings.TrimSpace(p.headline+"\n"+p.text+"\n"+p.footer+"\n"+p.runbookLabel+"\n"+p.runbookURL))
	}
	return strings.Join(parts, "\n\n")
}
