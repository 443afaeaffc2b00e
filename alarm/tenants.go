package alarm

import (
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
)

// tenantQuotaPercent is how much of a quota a tenant may use without an alarm.
const tenantQuotaPercent = 90

// checkTenantQuotas raises an alarm for each quota, so that an acknowledged one does not hide the next. A SpaceWatch
// judges the quota of queued messages.
func checkTenantQuotas(addAbout func(string) addFunc, tenants []api.Tenant) {
	for _, t := range tenants {
		for _, q := range t.QuotaUses() {
			if t.State == api.TenantActive && q.Name != fsm.QuotaQueueBytes && q.Limit > 0 && 100*q.Used >= tenantQuotaPercent*q.Limit {
				add := addAbout(t.Name + "/" + q.Name)
				add(api.AlarmWarning, tenantQuota, "", "Tenant %s uses %d%% of its quota %s: raise it with mqcluster tenant set, or have the tenant use less.",
					t.Name, 100*q.Used/q.Limit, q.Name)
			}
		}
	}
}

// checkTenantFloods names each tenant that is throttled, and what it floods.
func checkTenantFloods(addAbout func(string) addFunc, tenants []api.Tenant) {
	for _, t := range tenants {
		connector, isConnector := strings.CutPrefix(t.FloodedQueue, fsm.ConnectorClient(""))
		switch add := addAbout(t.Name); {
		case t.State != api.TenantActive:
		case isConnector:
			add(api.AlarmWarning, "tenant_flood", "", "Tenant %s is throttled, because it is filling the queue of connector %s far faster than usual: stop the client that floods, or else repair the connector's target or raise its limits.",
				t.Name, connector)
		case t.FloodedQueue != "":
			add(api.AlarmWarning, "tenant_flood", "", "Tenant %s is throttled, because it is filling the park's queue of %s far faster than usual: stop the client that floods, or else make that queue's reader catch up, end its session or raise its limits.",
				t.Name, named(t.FloodedQueue))
		case t.FloodedHistory != "":
			add(api.AlarmWarning, "tenant_flood", "", "Tenant %s is throttled, because it is filling the history %s far faster than usual: stop the client that floods, or else raise the maximum size of the history (mqcluster history set).",
				t.Name, t.FloodedHistory)
		}
	}
}
