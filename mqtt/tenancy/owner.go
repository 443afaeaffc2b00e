package tenancy

import "cmp"

// Owner is the tenant, or the park, to which a connection or a caller of the API belongs. The zero value is neither,
// so code that forgets to find the owner does not get the park, which has the most access.
type Owner struct{ name string }

// OwnerNamed returns the owner for the name of a tenant or Park. For "" the result is not valid.
func OwnerNamed(name string) Owner { return Owner{name} }

// OwnerOfRecord returns the owner of a stored user or token, whose tenant is "" for the park.
func OwnerOfRecord(tenant string) Owner { return Owner{cmp.Or(tenant, Park)} }

// IsValid reports whether o is a tenant or the park.
func (o Owner) IsValid() bool { return o.name != "" }

// Tenant returns the name of the tenant, or "" for the park. ok is false if o is neither.
func (o Owner) Tenant() (name string, ok bool) {
	if o.name == Park {
		return "", true
	}
	return o.name, o.IsValid()
}

// String returns the name of the tenant, "the park" or "nobody".
func (o Owner) String() string {
	if o.name == Park {
		return "the park"
	}
	return cmp.Or(o.name, "nobody")
}
