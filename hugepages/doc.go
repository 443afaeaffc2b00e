// Package hugepages moves the full parts of the heap to huge pages. A message touches the
// memory of a few clients among thousands, and on small pages much of its time goes into
// finding them. See docs/adr/0013-monitor-and-huge-pages.md.
package hugepages
