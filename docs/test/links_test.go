package docs_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestLinksResolve checks that the file and the heading of every relative link exist.
func TestLinksResolve(t *testing.T) {
	for _, page := range append(pages(t), "../CHANGELOG.md") {
		for _, link := range regexp.MustCompile(`\]\(([^)\s]+)\)`).FindAllStringSubmatch(read(t, page), -1) {
			if strings.Contains(link[1], "://") {
				continue
			}
			file, heading, _ := strings.Cut(link[1], "#")
			path := page
			if file != "" {
				path = filepath.Join(filepath.Dir(page), file)
			}
			if _, err := os.Stat(path); err != nil {
				t.Errorf("%s links to %s, which does not exist", page, link[1])
			} else if heading != "" && !headings(read(t, path))[heading] {
				t.Errorf("%s links to %s, but the heading does not exist", page, link[1])
			}
		}
	}
}

// TestPagesThatProgramsNameExist checks the pages and sections that messages, help texts, alerts and comments name.
func TestPagesThatProgramsNameExist(t *testing.T) {
	mention := regexp.MustCompile(`(?:"([A-Z][\w ]+)\\?" in )?\bdocs/([a-z0-9/-]+\.md)`)
	mentions := 0
	for _, dir := range []string{"../client", "../cluster", "../cmd", "../fsm", "../redisproto", "../scripts", "monitoring"} {
		for _, suffix := range []string{".go", ".py", ".sh", ".yaml", ".service", "postinst"} {
			for _, path := range files(t, dir, suffix) {
				for _, m := range mention.FindAllStringSubmatch(read(t, path), -1) {
					mentions++
					section, page := m[1], m[2]
					if _, err := os.Stat(page); err != nil {
						t.Errorf("%s names docs/%s, which does not exist", path, page)
					} else if section != "" && !strings.Contains(read(t, page), "# "+section+"\n") {
						t.Errorf("%s names the section %q, which docs/%s lacks", path, section, page)
					}
				}
			}
		}
	}
	if mentions == 0 {
		t.Error("no program names a page")
	}
}

// headings returns the anchors of a page's headings.
func headings(page string) map[string]bool {
	names := map[string]bool{}
	for _, h := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(page, -1) {
		name := regexp.MustCompile(`[^\p{L}\p{N} _-]`).ReplaceAllString(strings.ToLower(h[1]), "")
		names[strings.ReplaceAll(name, " ", "-")] = true
	}
	return names
}
