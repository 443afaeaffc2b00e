// Package web embeds and serves the dashboard's static files.
package web

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"strings"
	"sync"
)

// files are the dashboard's sources, which are served as they are, without a build step.
//
//go:embed *.js *.css *.html *.svg */*.js */*.css
var files embed.FS

// contentSecurityPolicy lets the dashboard load only its own files.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; manifest-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

type asset struct {
	mediaType, etag string
	plain, gzip     []byte
}

// Handler serves the dashboard's files. They contain no secrets, so it needs no authentication.
func Handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := cmp.Or(strings.TrimPrefix(path.Clean(r.URL.Path), "/"), "index.html")
		a := loadAssets()[name]
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Permissions-Policy", "camera=(), microphone=(), geolocation=()")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		switch {
		case r.Method != http.MethodGet && r.Method != http.MethodHead:
			h.Set("Allow", "GET, HEAD")
			http.Error(w, "the dashboard accepts only GET and HEAD requests", http.StatusMethodNotAllowed)
			return
		case a == nil:
			http.Error(w, "page not found: the dashboard is at /", http.StatusNotFound)
			return
		}
		h.Set("Cache-Control", "no-cache") // the browser revalidates with the ETag
		h.Set("ETag", a.etag)
		h.Set("Vary", "Accept-Encoding")
		if r.Header.Get("If-None-Match") == a.etag {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		h.Set("Content-Type", a.mediaType)
		text := a.plain
		if a.gzip != nil && strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
			h.Set("Content-Encoding", "gzip")
			text = a.gzip
		}
		w.WriteHeader(http.StatusOK)
		if r.Method == http.MethodGet {
			_, _ = w.Write(text) // the browser is gone if this fails
		}
	})
}

// loadAssets reads, hashes and compresses the embedded files, and returns them by path. That takes a
// few tenths of a second, so it is done at the first request and not when the node starts.
var loadAssets = sync.OnceValue(func() map[string]*asset {
	all := map[string]*asset{}
	_ = fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		sum := sha256.Sum256(text)
		a := &asset{mediaType: mediaType(name), plain: text, etag: `"` + hex.EncodeToString(sum[:12]) + `"`}
		var small bytes.Buffer
		z, _ := gzip.NewWriterLevel(&small, gzip.BestCompression) // the level is valid
		if _, err := z.Write(text); err == nil && z.Close() == nil && small.Len() < len(text) {
			a.gzip = small.Bytes()
		}
		all[name] = a
		return nil
	})
	return all
})

// mediaType returns a file's Content-Type. The dashboard's types are fixed, because the host's table may be wrong.
func mediaType(name string) string {
	switch path.Ext(name) {
	case ".html":
		return "text/html; charset=utf-8"
	case ".js":
		return "text/javascript; charset=utf-8"
	case ".css":
		return "text/css; charset=utf-8"
	case ".svg":
		return "image/svg+xml"
	}
	return mime.TypeByExtension(path.Ext(name))
}
