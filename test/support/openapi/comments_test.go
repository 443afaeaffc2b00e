package main

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"testing"
)

const root = "../../.."

func TestCommentsAreCurrent(t *testing.T) {
	want, err := extractComments(root)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(root, commentsFile)); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s is out of date (%v): run make gen, or go run ./test/support/openapi comments", commentsFile, err)
	}
}

func TestDescribeField(t *testing.T) {
	for _, tt := range []struct {
		name, goType, text string
		want               comment
	}{
		{"other", "string", "", comment{}},
		{"other_ns", "time.Duration", "required", comment{Required: true}},
		{"client", "string", "required", comment{Text: "The MQTT client ID.", Required: true}},
		{"ttl_ns", "time.Duration", "Required. The lifetime.", comment{Text: "The lifetime. In nanoseconds.", Required: true}},
		{"value", "string", "required with key", comment{Text: "Required with key."}},
		{"messages_per_s", "float64", "a rate", comment{Text: "A rate."}},
		{"key", "[]byte", "a key", comment{Text: "A key. Encoded as base64."}},
		{"force", "bool", "Delete messages.", comment{Text: "If true, delete messages."}},
		{"node", "string", "one of the nodes", comment{Text: "One of the nodes."}},
		{"a", "string", "one of: a.txt, b (x, y; or z) or c; default b", comment{
			Text: "One of: a.txt, b (x, y; or z) or c; default b.", Enum: []string{"a.txt", "b", "c"},
		}},
		{"a", "string", "One of: a or b. Or nothing.", comment{Text: "One of: a or b. Or nothing.", Enum: []string{"a", "b"}}},
	} {
		if got := describeField(tt.name, tt.goType, tt.text); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s // %s: got %+v, want %+v", tt.name, tt.text, got, tt.want)
		}
	}
}
