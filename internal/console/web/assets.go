package web

import (
	"crypto/sha256"
	_ "embed"
	"fmt"
	"net/http"
	"strings"
	"time"
)

var (
	//go:embed static/console.css
	style string
	//go:embed static/console.js
	script string
	//go:embed static/icon.svg
	icon string
)

type asset struct{ content, mediaType, etag string }

// loadAssets joins the styles of all sections into one file. Scripts stay separate, because only
// the pages of their section load them.
func (s *Server) loadAssets() {
	s.assets = map[string]asset{}
	add := func(name, mediaType, content string) {
		s.assets[name] = asset{
			content:   content,
			mediaType: mediaType + "; charset=utf-8",
			etag:      fmt.Sprintf(`"%.12x"`, sha256.Sum256([]byte(content))),
		}
	}

	styles := []string{style}
	for _, section := range s.sections {
		styles = append(styles, section.Style)
		if section.Script != "" {
			add(section.scriptName(), "text/javascript", section.Script)
		}
		for name, source := range section.Modules {
			add(name, "text/javascript", source)
		}
	}
	add("console.css", "text/css", strings.Join(styles, "\n"))
	add("console.js", "text/javascript", script)
	add("icon.svg", "image/svg+xml", icon)
}

func (s *Section) scriptName() string {
	return "section" + strings.ReplaceAll(s.Path, "/", "-") + ".js"
}

func (s *Server) serveAsset(w http.ResponseWriter, r *http.Request) {
	a, ok := s.assets[r.PathValue("name")]
	if !ok {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", a.mediaType)

	// This replaces guard's no-store. The names have no version, so the browser must check the ETag
	// each time, or it would keep the old files after an upgrade.
	w.Header().Set("Cache-Control", "no-cache")
	w.Header().Set("ETag", a.etag)
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(a.content))
}
