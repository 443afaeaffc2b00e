package cli

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/mqcluster/mqcluster/internal/units"
)

// These are widths of table cells, as Width counts them. maxCell fits any reasonable ID. The last cell of a row
// may be wider, because it holds sentences and pushes no other column aside.
const (
	maxCell     = 128
	maxLastCell = 512
)

// table buffers rows and prints them in aligned columns. A cell longer than maxCell does not widen its
// column, so that one long value does not pad every other row.
type table struct {
	out  io.Writer
	wide bool // Cells are not truncated.
	// rounds is set if cells of type Bytes are shown with a unit.
	rounds bool
	rows   [][]string
}

// Bytes is a table cell with a size. A terminal shows it with a unit. Scripts, and -o wide, get the exact number.
type Bytes uint64

// SizeText returns a rounded size with its unit, such as 1.5GiB.
func SizeText[N ~int | ~int64 | ~uint64](bytes N) string {
	return units.Size(min(uint64(bytes), math.MaxInt64)).Rounded()
}

// Table starts a table. header lists the column titles, separated by spaces.
func (o *Output) Table(header string) *table {
	return &table{out: o.Out, wide: o.Wide(), rounds: !o.Wide() && isTerminal(o.RawOut()), rows: [][]string{strings.Fields(header)}}
}

func (t *table) Row(cells ...any) {
	texts := make([]string, len(cells))
	for i, cell := range cells {
		if size, is := cell.(Bytes); is && t.rounds {
			cell = SizeText(size)
		}
		text := cmp.Or(Printable(fmt.Sprint(cell)), "-")
		if !t.wide {
			text = Shorten(text, maxCellWidth(i, len(cells)))
		}
		texts[i] = text
	}
	t.rows = append(t.rows, texts)
}

func maxCellWidth(column, columns int) int {
	if column == columns-1 {
		return maxLastCell
	}
	return maxCell
}

// Flush prints the table.
func (t *table) Flush() {
	var widths []int
	for _, row := range t.rows {
		for i, text := range row[:max(len(row)-1, 0)] {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			if n := Width(text); n <= maxCell {
				widths[i] = max(widths[i], n)
			}
		}
	}
	var all bytes.Buffer
	for _, row := range t.rows {
		for i, text := range row {
			if i < len(row)-1 {
				text = Pad(text, widths[i]) + "  "
			}
			all.WriteString(text)
		}
		all.WriteByte('\n')
	}
	_, _ = t.out.Write(all.Bytes()) // Console.Run reports write errors.
}
