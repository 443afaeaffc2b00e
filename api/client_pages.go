package api

import (
	"context"
	"reflect"
	"slices"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// pageRequest asks for one page of the list that an operation returns.
type pageRequest struct {
	request any
	page    PageQuery
}

// readList sets the slice list to the items of all pages that match search. A node of 0.6.0 ignores HeaderWholeList,
// so there can be several pages.
func (c *Client) readList(ctx context.Context, r *Endpoint, q any, search string, list reflect.Value) error {
	all := reflect.MakeSlice(list.Type(), 0, 0)
	for page := (PageQuery{Search: search, Limit: MaxPageSize}); ; {
		items := reflect.New(list.Type())
		response := struct {
			Items any
			Next  string
		}{Items: items.Interface()}
		if err := c.call(ctx, r, pageRequest{q, page}, &response); err != nil {
			return err
		}
		all = reflect.AppendSlice(all, items.Elem())
		if page.Cursor = response.Next; page.Cursor == "" {
			list.Set(all)
			return nil
		}
	}
}

// AclOf returns the ACL rules of a subject, or a NotFound error if it has none.
func (c *Client) AclOf(ctx context.Context, subject string) (Acl, error) {
	var similar []Acl
	if err := c.readList(ctx, c.lists["/v1/acls"], None{}, subject, reflect.ValueOf(&similar).Elem()); err != nil {
		return Acl{}, err
	}
	i := slices.IndexFunc(similar, func(a Acl) bool { return a.Subject == subject })
	if i < 0 {
		return Acl{}, fault.ACLNotFound.New(subject)
	}
	return similar[i], nil
}

// AuditPage returns one page of ListAudit, for a caller that needs only the newest records.
func (c *Client) AuditPage(ctx context.Context, q AuditQuery, page PageQuery) (Page[AuditRecord], error) {
	var found Page[AuditRecord]
	err := c.call(ctx, c.lists["/v1/audit"], pageRequest{q, page}, &found)
	return found, err
}
