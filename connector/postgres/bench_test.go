//go:build linux

package postgres

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/test/support/pgtest"
)

// BenchmarkMappedRows maps and writes a backlog, and then has one plain COPY load the same rows,
// ready as text, into the emptied table. The metric of-COPY is the ratio of the two rates.
func BenchmarkMappedRows(b *testing.B) {
	server := pgtest.New(b)
	const reading = `{"ts":%d,"t":"21,5","rpm":1450.0,"run":"ON"}`
	const fields = "{time: %s.ts, device: topic.2, t: %[1]s.t float, rpm: %[1]s.rpm int, run: %[1]s.run bool}"
	b.Run("one_row", func(b *testing.B) {
		c := newConnector(b, server, "one_row")
		c.more = "map: {fields: " + fmt.Sprintf(fields, "payload") + "}"
		benchmarkRows(b, c, 1, reading)
	})
	b.Run("five_rows", func(b *testing.B) {
		c := newConnector(b, server, "five_rows")
		c.more = "map: {each: payload, fields: " + fmt.Sprintf(fields, "item") + "}"
		const same = `,{"ts":%[1]d,"t":21.5,"rpm":1450,"run":true}`
		benchmarkRows(b, c, 5, "["+reading+same+same+same+same+"]")
	})
}

func benchmarkRows(b *testing.B, c *connector, rowsEach int, payload string) {
	const rows = 100_000
	table := c.open()
	mapper, err := mapping.Compile(c.spec().Mapping())
	if err != nil {
		b.Fatal(err)
	}
	backlog := make([]sink.Message, rows/rowsEach)
	for i := range backlog {
		backlog[i] = message(i+1, fmt.Sprintf(payload, noon.UnixMilli()+int64(i)))
	}
	text, err := table.encoder.appendAll(nil, c.mapped(backlog...), testLog)
	if err != nil {
		b.Fatal(err)
	}
	timed := func(load func() error) time.Duration {
		c.SQL("TRUNCATE " + c.table)
		began := time.Now()
		if err := load(); err != nil {
			b.Fatal(err)
		}
		took := time.Since(began)
		c.Wants("SELECT count(run) FROM "+c.table, fmt.Sprint(rows))
		return took
	}
	var ours, plain time.Duration
	for b.Loop() {
		table.progress = progress{}
		ours += timed(func() error {
			for rest := backlog; len(rest) > 0; rest = rest[table.MaxBatch():] {
				batch := rest[:table.MaxBatch()]
				for i := range batch {
					out, _ := mapper.Map(mapping.Input{Message: &batch[i].Message, Received: noon}) // mapped has checked them
					batch[i].Rows = out.Rows
				}
				if err := table.Write(b.Context(), batch); err != nil {
					return err
				}
			}
			return nil
		})
		plain += timed(func() error { return table.copyRows(b.Context(), text) })
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(rows*b.N)/ours.Seconds(), "rows/s")
	b.ReportMetric(float64(rows*b.N)/plain.Seconds(), "COPY-rows/s")
	b.ReportMetric(plain.Seconds()/ours.Seconds(), "of-COPY")
}
