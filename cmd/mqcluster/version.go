package main

import (
	"cmp"
	"runtime"
	"runtime/debug"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/app"
)

// version is the number of this release. The Makefile reads it from this line, and TestVersionCopies in test/repo
// lists the files that repeat it. It is a variable so that the linker can replace it, with -X main.version=….
var version = "0.7.0"

// The linker sets commit with -X main.commit=….
var commit string

// readBuild returns this binary's version, and its commit as set by the linker or else recorded by the Go tool.
func readBuild() app.Build {
	build := app.Build{Version: version, Commit: commit, Go: runtime.Version()}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return build
	}
	dirty := ""
	for _, setting := range info.Settings {
		switch setting.Key {
		case "vcs.revision":
			build.Commit = cmp.Or(build.Commit, setting.Value)
		case "vcs.modified":
			if setting.Value == "true" && commit == "" {
				dirty = "+changes"
			}
		}
	}
	build.Commit += dirty
	return build
}
