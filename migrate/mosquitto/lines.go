package mosquitto

import (
	"bytes"
	"iter"
)

// maxLine is the maximum length of a line in a text file, in bytes.
const maxLine = 64 << 10

// numberedLines yields each line of data with its number, starting at 1, and without its LF or CRLF.
func numberedLines(data []byte) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for n := 1; len(data) > 0; n++ {
			line, rest, _ := bytes.Cut(data, []byte{'\n'})
			data = rest
			if !yield(n, string(bytes.TrimSuffix(line, []byte{'\r'}))) {
				return
			}
		}
	}
}
