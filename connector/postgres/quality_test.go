//go:build linux

package postgres

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

func TestSparkplugQuality(t *testing.T) {
	subtests(t, map[string]func(*testing.T, *connector){
		"created":  testNewTableHasQuality,
		"released": testTableWithoutQuality,
	})
}

// goodAndBad returns a Sparkplug message with a good and a bad metric.
func goodAndBad(at int) []sink.Message {
	m := message(at, string(sp.Payload(uint64(noon.UnixMilli()),
		sp.Metric(sp.Name("good"), sp.Double(7)), sp.Metric(sp.Name("bad"), sp.Double(7), sp.Quality(0)))))
	m.Topic = "spBv1.0/g/NDATA/n"
	return []sink.Message{m}
}

func testNewTableHasQuality(_ *testing.T, c *connector) {
	c.more = "map: {sparkplug: true}"
	c.write(c.open(), goodAndBad(1)...)
	c.Wants("SELECT metric, quality FROM created ORDER BY source", "good|192\nbad|0")
}

func testTableWithoutQuality(t *testing.T, c *connector) {
	const remedy = `ALTER TABLE "released" ADD quality bigint`
	c.SQL(`CREATE TABLE released (group_id text, edge_node text, device text, metric text, value float8, text text, ` + keyColumns + `);
		CREATE USER writer PASSWORD 'secret'; GRANT SELECT, INSERT ON released TO writer`)
	c.user, c.more = "writer", "map: {sparkplug: true}"
	if trial, err := DryRun(t.Context(), c.spec(), testLog, nil); err != nil || !strings.Contains(trial.Found(), remedy) {
		t.Errorf("the dry run gives %q, %v", trial.Found(), err)
	}
	table, batch := c.open(), goodAndBad(1)
	c.rejects(table, batch[0], remedy)
	good := message(1, string(sp.Payload(uint64(noon.UnixMilli()), sp.Metric(sp.Name("good"), sp.Double(7)))))
	good.Topic = batch[0].Topic
	c.write(table, good)

	// A field that the connector file names is not optional.
	own := *c
	own.more = "map: {sparkplug: true, fields: {quality: item.quality int}}"
	_, err := own.tryOpen()
	c.waits(err, "lacks a column")

	c.SQL(remedy)
	batch = goodAndBad(2)
	c.write(table, batch...)
	c.Wants("SELECT metric, quality FROM released ORDER BY at, source", "good|\ngood|192\nbad|0")
	if problem := batch[0].Rows[1].Get(mapping.QualityField).Problem(); problem != nil {
		t.Error(problem)
	}
}
