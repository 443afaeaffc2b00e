package daemon

import (
	"encoding/json"
	"net/http"
	"net/url"
	"testing"
)

// Debian's build has its own key for reporting.
const influxConfiguration = `reporting-disabled = true
reporting-enabled = false
bind-address = "SPARE"
[meta]
dir = "DIR/meta"
[data]
dir = "DIR/data"
wal-dir = "DIR/wal"
[monitor]
store-enabled = false
[http]
bind-address = "ADDRESS"
`

// InfluxDB starts one that reports to nobody, and returns its address.
func InfluxDB(t *testing.T) string {
	t.Helper()
	return Start(t, "influxd", influxConfiguration, "run", "-config")
}

// InfluxQL runs a statement in the database "plant" and returns the rows, each as JSON.
func InfluxQL(t *testing.T, address, q string) (rows []string) {
	t.Helper()
	answer, err := http.PostForm("http://"+address+"/query?db=plant", url.Values{"q": {q}})
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	var said struct {
		Results []struct {
			Error  string
			Series []struct{ Values []json.RawMessage }
		}
	}
	if err := json.NewDecoder(answer.Body).Decode(&said); err != nil || len(said.Results) != 1 || said.Results[0].Error != "" {
		t.Fatalf("%s: %+v, %v", q, said, err)
	}
	for _, series := range said.Results[0].Series {
		for _, row := range series.Values {
			rows = append(rows, string(row))
		}
	}
	return rows
}
