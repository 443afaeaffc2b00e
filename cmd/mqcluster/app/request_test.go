package app

import (
	"testing"

	"github.com/mqcluster/mqcluster/api"
)

func TestTimeoutIsExplainedByWhatTheReportCovers(t *testing.T) {
	const park = "services of the park are not listed, and may have acted on it"
	queued := []api.Recipient{{Client: "gate", State: api.RecipientQueued}}
	for want, report := range map[string]api.PublishReport{
		"nobody subscribes to the topic": {},
		"the topic's subscribers are offline, and nothing is queued for them at this QoS": {Matched: true},
		"no client of the tenant received it; " + park:                                    {TenantOnly: true, Matched: true},
		"it was queued for gate (offline or busy), and will no longer be sent; " + park:   {TenantOnly: true, Queued: 1, Recipients: queued},
	} {
		if got := explainTimeout(report); got != want {
			t.Errorf("%+v is explained as %q, want %q", report, got, want)
		}
	}
}
