package broker

import (
	"testing"

	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

func TestEMQXProblemOfAFilter(t *testing.T) {
	const off, never = problems.EMQXOff, problems.EMQXTopic
	for filter, want := range map[string][2]string{ // with the setting off and on
		"$share/g/up/#":                         {"", ""},
		"$SYS/#":                                {"", ""},
		"$SYS/broker/uptime":                    {"", ""},
		"$queue":                                {"", ""},
		"$queue/up/#":                           {off, ""},
		"$SYS/brokers/#":                        {off, ""},
		"$SYS/brokers/+/clients/+/connected":    {off, ""},
		"$share/g/$SYS/brokers/n1/clients/#":    {off, ""},
		"$queue/$SYS/brokers/+/clients/#":       {off, ""},
		"$SYS/brokers":                          {never, never},
		"$SYS/brokers/+/clients/+/subscribed":   {never, never},
		"$SYS/brokers/emqx@127.0.0.1/clients/#": {never, never},
	} {
		for _, namespace := range []*tenancy.Namespace{nil, tenancy.NewNamespace("acme", "tenants/acme/")} {
			for i, isOn := range []bool{false, true} {
				c := &client{b: &Broker{deps: Deps{EMQX: func() bool { return isOn }}}, namespace: namespace}
				if got := c.emqxProblem(namespace.Filter(filter)); got != want[i] {
					t.Errorf("%s in %v with the setting %t: got %q, want %q", filter, namespace, isOn, got, want[i])
				}
			}
		}
	}
}
