// Package quantities generates texts that are, or almost are, sizes and durations.
package quantities

import (
	"iter"
	"math/rand/v2"
	"strings"
)

// Random yields n texts, the same on every run. The numbers include those at which some parser overflows.
func Random(n int) iter.Seq[string] {
	signs := []string{"", "", "", "", "", "", "", "", "+", "-", " "}
	numbers := strings.Fields(`0 00 1 2 7 010 09 63 64 90 999 1000 1023 1024 15000 15250 15251 65535 65536 100000 106751 106752
		2562047 2562048 8388607 8388608 2147483648 9223372036854775807 9223372036854775808 0.5 1.5 .5 1. 1e3 0x1B 1_000`)
	gaps := []string{"", "", "", "", "", "", "", "", " ", "\t", "\u00a0"}
	suffixes := strings.Split(",,,B,kB,KB,MB,GB,TB,KiB,MiB,GiB,TiB,M,Gi,iB,mib,ns,us,µs,μs,ms,s,s,m,m,h,h,d,d,d,w,w", ",")
	return func(yield func(string) bool) {
		r := rand.New(rand.NewPCG(59, 4))
		for range n {
			var text strings.Builder
			for range max(1, r.IntN(5)-1) {
				for _, choices := range [][]string{signs, numbers, gaps, suffixes, gaps} {
					text.WriteString(choices[r.IntN(len(choices))])
				}
			}
			if !yield(text.String()) {
				return
			}
		}
	}
}
