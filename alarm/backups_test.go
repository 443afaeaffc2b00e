package alarm

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

func TestBackupAlarms(t *testing.T) {
	o := &api.Overview{At: time.Unix(1e9, 0), Nodes: []api.NodeReport{{Member: api.Member{Node: "a", Role: "voter"}}}}
	ago := func(minutes time.Duration) time.Time { return o.At.Add(-minutes * time.Minute) }
	type jobs = []api.BackupJob
	good := api.BackupJob{Name: "b", LastSuccess: ago(89)}
	for name, tt := range map[string]struct {
		jobs jobs
		want string
	}{
		"in time":               {jobs{good}, ""},
		"new":                   {jobs{{Name: "a", Since: ago(1)}}, ""},
		"never succeeded":       {jobs{{Name: "a", Since: ago(91)}}, "critical backup_stale a/"},
		"stale":                 {jobs{{Name: "a", Since: ago(1), LastSuccess: ago(91)}}, "critical backup_stale a/"},
		"one of two is stale":   {jobs{{Name: "a", LastSuccess: ago(91)}, good}, "warning backup_stale a/"},
		"external failure":      {jobs{{Name: "s3", External: true, LastSuccess: ago(61), Error: "403"}}, "warning backup_failed /s3"},
		"voter without key":     {jobs{{Name: "a", LastSuccess: ago(1), NoCAKey: "sealed"}, good}, "warning backup_incomplete a/"},
		"only a non-voter":      {jobs{{Name: "s", LastSuccess: ago(1), NoCAKey: "no vote"}}, "warning backup_incomplete s/"},
		"non-voter and a voter": {jobs{{Name: "s", LastSuccess: ago(1), NoCAKey: "no vote"}, good}, ""},
	} {
		for i := range tt.jobs {
			tt.jobs[i].Interval = time.Hour
		}
		var got []string
		for _, a := range backupAlarms(o, tt.jobs, false) {
			got = append(got, a.Level+" "+a.Kind+" "+a.Node+"/"+a.About)
		}
		if strings.Join(got, ", ") != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestOmittedHistoryAlarm(t *testing.T) {
	o := &api.Overview{At: time.Unix(1e9, 0)}
	job := func(name, history string) api.BackupJob {
		return api.BackupJob{Name: name, External: name == "s3", Interval: time.Hour, LastSuccess: o.At, History: history}
	}
	type jobs = []api.BackupJob
	for name, tt := range map[string]struct {
		jobs   jobs
		needed bool
		want   string
	}{
		"omitted":              {jobs{job("a", api.HistoryOmitted)}, true, "backup_incomplete a/"},
		"by an external job":   {jobs{job("s3", api.HistoryOmitted)}, true, "backup_incomplete /s3"},
		"not needed":           {jobs{job("a", api.HistoryOmitted)}, false, ""},
		"being copied":         {jobs{job("a", api.HistoryCopying)}, true, ""},
		"no backup yet":        {jobs{job("a", "")}, true, ""},
		"another job saves it": {jobs{job("a", api.HistoryOmitted), job("b", api.HistoryIncluded)}, true, ""},
	} {
		var got []string
		for _, a := range backupAlarms(o, tt.jobs, tt.needed) {
			got = append(got, a.Kind+" "+a.Node+"/"+a.About)
		}
		if strings.Join(got, ", ") != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
