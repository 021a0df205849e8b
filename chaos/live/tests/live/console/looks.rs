//! What the tests of the pages share: checks of how a page looks, and the steps of an action.

use farshore_live::browser::Browser;
use std::fs;

/// The screens of a phone and of a laptop.
const SCREENS: [(u32, u32); 2] = [(390, 844), (1280, 800)];
/// Whether the page does not scroll sideways, the whole banner is on the first screen, and nothing in it or in the picture is cut off.
const IS_UNCLIPPED: &str = "(scrollTo(0, 0), document.documentElement.scrollWidth <= innerWidth)
    && document.getElementById('banner').getBoundingClientRect().bottom <= innerHeight
    && [...document.querySelectorAll('#banner, #banner :is(div, h2, p), #regions, #regions .card')].every(it => it.scrollWidth <= it.clientWidth)";
pub const ARE_CELLS_WHOLE: &str = "document.documentElement.scrollWidth <= innerWidth
    && [...document.querySelectorAll('main td')].every(it => it.getBoundingClientRect().right <= it.closest('section').getBoundingClientRect().right && it.scrollWidth <= it.clientWidth + 1)";

/// The rules of WCAG and of good practice that axe-core finds broken.
pub fn violations(browser: &mut Browser) -> String {
    if browser.evaluate("typeof axe") != "object" {
        let axe = std::env::var_os("FARSHORE_AXE").and_then(|file| fs::read_to_string(file).ok());
        let axe = axe.unwrap_or_else(|| farshore_clouds::missing("axe-core", "$FARSHORE_AXE does not name its axe.min.js"));
        browser.evaluate(&axe);
    }
    let run = "axe.run().then(it => it.violations.map(it => `${it.id}: ${it.nodes[0].html} ${it.nodes[0].failureSummary}`).join('\\n'))";
    browser.evaluate(run).as_str().expect("axe-core has run").to_owned()
}

#[track_caller]
pub fn assert_accessible(browser: &mut Browser, picture: &str) {
    browser.picture(picture);
    assert_eq!(violations(browser), "", "{picture}");
}

/// Checks on both screens that no cell of a table is cut off or needs scrolling sideways.
#[track_caller]
pub fn assert_readable(browser: &mut Browser, picture: &str) {
    for (width, height) in SCREENS {
        browser.resize(width, height);
        browser.until(&format!("the tables of {picture} within {width} px"), |page| page.evaluate(ARE_CELLS_WHOLE) == true);
        assert_accessible(browser, &if width < 600 { format!("{picture}-phone") } else { picture.to_owned() });
    }
}

/// Opens an action's dialog, fills it in, confirms it, and closes it when the command has succeeded.
#[track_caller]
pub fn act(browser: &mut Browser, label: &str, preview: &[&str], fields: &[(&str, &str)]) {
    browser.activate(label);
    browser.shows("dialog", preview);
    fields.iter().for_each(|(name, text)| browser.fill(name, text));
    browser.activate(label);
    browser.shows("#outcome", &["Done."]);
    browser.press("Escape");
}

/// Waits until the banner has this tone and these words, and checks the page on both screens.
#[track_caller]
pub fn assert_banner(browser: &mut Browser, state: &str, tone: &str, words: &[&str]) {
    browser.shows(&format!("#banner.is-{tone}"), words);
    for (width, height) in SCREENS {
        browser.resize(width, height);
        // The graphs take their new width when the page is drawn next.
        let graphs = "[...document.querySelectorAll('.plot')].every(it => it.firstChild?.offsetWidth === it.clientWidth)";
        browser.until(&format!("{state} unclipped at {width} px"), |page| {
            page.evaluate(&format!("{IS_UNCLIPPED} && {graphs}")) == true
        });
        browser.picture(&if width < 600 { format!("{state}-phone") } else { state.to_owned() });
    }
    assert_eq!(violations(browser), "", "{state}");
}
