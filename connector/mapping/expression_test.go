package mapping

import (
	"strings"
	"testing"
)

func TestLargeIntegersAreExactOrRejected(t *testing.T) {
	const n = "18374686479671623681"
	for expression, want := range map[string]string{
		"payload.n": `{"v":` + n + `}`, "payload.n ?? 0": `{"v":` + n + `}`, "string(payload.n)": `{"v":` + n + `}`,
		"number(payload.n)": `{"v":18374686479671624000}`,
		"payload.n + 1":     "rejected: v", "int(payload.n)": "rejected: v", "bitand(payload.n, 1)": "rejected: v",
		"max(payload.n, 1)": "rejected: v", "abs(payload.n)": "rejected: v", "sum([payload.n])": "rejected: v",
	} {
		got := result(mustCompile(t, "fields: {v: {type: decimal, expr: '"+expression+"'}}"), `{"n":`+n+`}`)
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %s, want %s", expression, got, want)
		}
	}
}
