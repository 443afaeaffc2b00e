package migrate

import "testing"

func TestFormatHCLEscapesTemplates(t *testing.T) {
	if got := formatHCL(`${file("x")} %{if}`, ""); got != `"$${file(\"x\")} %%{if}"` {
		t.Errorf("Terraform would evaluate %s", got)
	}
}
