package acl

import "testing"

func TestStoredSelectorSurvivesUnknownNamesUnlessThatCouldWidenIt(t *testing.T) {
	catalog := NewCatalog([]Command{{Name: "get"}}, nil, func(string) bool { return false })
	for rules, want := range map[string]bool{
		"(+newer +get ~a)":   true,
		"(+@newer +get ~a)":  true,
		"(+@all -newer ~a)":  false,
		"(+newer ~a)":        false,
		"(+@all -@newer ~a)": false,
	} {
		u, err := catalog.Parse("app", rules)
		if err != nil {
			t.Fatal(err)
		}
		why, _ := u.Check(&Call{ID: catalog.ID("get"), Keys: []Key{{Name: "a", Access: Read}}})
		if got := why == Allowed; got != want {
			t.Errorf("%s allows GET = %v, want %v", rules, got, want)
		}
	}
}

func TestUserIncludesAnotherUnlessSomethingIsTakenAway(t *testing.T) {
	catalog := NewCatalog([]Command{{Name: "get"}, {Name: "set"}}, nil, func(string) bool { return false })
	const rules = "on >pw ~a &news +get (+set ~b)"
	before, err := catalog.Parse("app", rules)
	if err != nil {
		t.Fatal(err)
	}
	for change, want := range map[string]bool{
		"": true, "reset " + rules: true, ">other": true, "nopass": true, "+set ~c &more": true, "~* &*": true,
		"-set": true, "(+get ~d)": true,
		"off": false, "<pw": false, "resetpass >other": false, "-get": false, "resetkeys %R~a": false,
		"resetchannels": false, "clearselectors": false,
	} {
		after, err := catalog.Parse("app", rules+" "+change)
		if err != nil || after.Includes(before) != want {
			t.Errorf("after %q: %v, want Includes = %v", change, err, want)
		}
	}
}
