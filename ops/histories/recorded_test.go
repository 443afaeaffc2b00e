package histories

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// letters is a playback.Source whose message at position n is its nth letter, recorded in the nth
// second of 1970. A read returns one message, and an upper-case letter follows a gap.
type letters struct{ text string }

func (*letters) Check(string) error { return nil }

func (s *letters) Locate(_ context.Context, _ []string, from playback.From, upTo session.Pos) (at playback.Cursor, _ error) {
	switch from.Kind {
	case playback.Latest:
		at.After = session.Pos(len(s.text))
	case playback.Since:
		at.After = session.Pos(min(int(from.Time.Unix())-1, len(s.text)))
	case playback.Last:
		at.After = session.Pos(max(int(upTo)-from.Count, 0))
	case playback.After:
		at.After = from.Offset.Pos
	}
	return at, nil
}

func (s *letters) Read(q playback.Query) (playback.Page, error) {
	at := q.From.After + 1
	if int(at) > len(s.text) {
		return playback.Page{Next: q.From, Done: true}, nil
	}
	r := playback.Record{Offset: playback.Offset{Pos: at}, Gap: s.text[at-1] < 'a', Message: &session.Message{Payload: []byte{s.text[at-1]}}}
	return playback.Page{Records: []playback.Record{r}, Next: playback.Cursor{After: at}, Done: at == q.UpTo}, nil
}

// readLetters pages through a query, while one more message is recorded after each page.
func readLetters(ctx context.Context, s *letters, q api.RecordedQuery) (text, follow string, err error) {
	for q.Limit = 2; ; s.text += "z" {
		page, err := readRecordedPage(ctx, s, q)
		for _, m := range page.Items {
			if text += string(m.Payload); m.Gap {
				text += "!"
			}
		}
		if q.Cursor = page.Next; err != nil || page.Next == "" {
			return text, page.Follow, err
		}
	}
}

func TestRecordedRanges(t *testing.T) {
	second := func(n int64) string { return time.Unix(n, 0).UTC().Format(time.RFC3339) }
	for q, want := range map[api.RecordedQuery]string{
		{}:                                   "abcD!efg",
		{Since: second(3), Until: second(6)}: "cD!e",
		{Since: "1-0.5"}:                     "fg",
		{Since: "latest"}:                    "",
		{Until: second(1)}:                   "",
		{Last: 3}:                            "efg",
		{Last: 2, Until: second(4)}:          "bc",
		{Last: 5, Since: second(6)}:          "fg",
	} {
		if got, _, err := readLetters(t.Context(), &letters{"abcDefg"}, q); got != want || err != nil {
			t.Errorf("%+v: %q, %v; want %q", q, got, err, want)
		}
	}
	s := &letters{"abc"}
	_, follow, _ := readLetters(t.Context(), s, api.RecordedQuery{})
	if got, _, err := readLetters(t.Context(), s, api.RecordedQuery{Cursor: follow}); got != "z" || err != nil {
		t.Errorf("following: %q, %v", got, err)
	}
}

func TestRecordedRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for q, want := range map[api.RecordedQuery]string{
			{Since: "yesterday"}:          "invalid since",
			{Since: "2026-12-28T22:00"}:   "such as 2026-12-24T09:00:00Z",
			{Until: "latest"}:             "invalid until",
			{Since: "1h", Until: "2h"}:    "is before since",
			{Last: -1}:                    "invalid last",
			{Cursor: "1-2-false extra"}:   "does not belong",
			{Cursor: "3-9-false-0-0-0-0"}: "does not have the next part", // from a node that is ahead
		} {
			if _, _, err := readLetters(t.Context(), &letters{"abc"}, q); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%+v: %v, want %q", q, err, want)
			}
		}
	})
	if slices.ContainsFunc([]string{"a/#/b", "$share/g/a", "$history/2h/+/a"}, func(filter string) bool { return checkRecordedFilter(new(letters), filter) == nil }) {
		t.Error("an invalid filter was accepted")
	}
}

// skewed is letters after a wrong clock: messages from before any time reach up to the last one.
type skewed struct{ letters }

func (s *skewed) Locate(ctx context.Context, filters []string, from playback.From, upTo session.Pos) (playback.Cursor, error) {
	at, err := s.letters.Locate(ctx, filters, from, upTo)
	if at.Removal = 1; from.Kind == playback.Since {
		at.Skip = playback.Skip{Before: from.Time.UnixMilli(), Through: session.Pos(len(s.text))}
	}
	return at, err
}

func TestRecordedRangeAfterAWrongClock(t *testing.T) {
	s := &skewed{letters{"abcdefg"}}
	q, err := locateRange(t.Context(), s, api.RecordedQuery{Since: "1970-01-01T00:00:02Z", Until: "1970-01-01T00:00:04Z", Last: 2})
	want := playback.Cursor{After: 5, Skip: playback.Skip{Before: 2000, Through: 7}, Removal: 1}
	if err != nil || q.From != want || q.UpTo != 7 || q.Until != 4000 {
		t.Fatalf("%+v, %v", q, err)
	}
	next, err := locateRange(t.Context(), s, api.RecordedQuery{Cursor: formatRecordedCursor(q)})
	if err != nil || next.From != want || next.UpTo != 7 || next.Until != 4000 {
		t.Errorf("the next page has %+v, %v", next, err)
	}
}
