//! A boxed function behaves like the async function that it was, and its future does not hold the body.

use farshore_macros::boxed;
use futures::FutureExt;
use std::cell::Cell;

struct Counter(usize);

impl Counter {
    #[boxed]
    async fn starting_at(first: &usize) -> Self {
        Self(*first)
    }

    #[boxed]
    async fn count<'a>(&'a mut self, (left, right): (&str, &str), counts: &(dyn Fn(&str) -> bool + Sync)) -> &'a usize {
        self.0 += [left, right].into_iter().filter(|word| counts(word)).count();
        &self.0
    }

    #[boxed]
    async fn doubled(mut self) -> usize {
        self.0 *= 2;
        self.0
    }
}

#[boxed]
async fn longer<'a>(left: &'a str, right: &'a str, seen: &mut Vec<&'a str>) -> &'a str {
    seen.extend([left, right]);
    if left.len() < right.len() { right } else { left }
}

#[boxed]
async fn with_a_large_body() -> u8 {
    let cells = [const { Cell::new(7) }; 4096];
    std::future::ready(()).await;
    cells[4095].get()
}

#[test]
fn methods_take_their_arguments_and_return_borrows() {
    let mut counter = Counter::starting_at(&1).now_or_never().unwrap();
    drop(counter.count(("never", "polled"), &|_| true));
    assert_eq!(counter.count(("", "word"), &|word| !word.is_empty()).now_or_never(), Some(&2));
    assert_eq!(counter.doubled().now_or_never(), Some(4));
}

#[test]
fn a_free_function_keeps_its_lifetimes() {
    let mut seen = vec![];
    assert_eq!(longer("a", "bc", &mut seen).now_or_never(), Some("bc"));
    assert_eq!(seen, ["a", "bc"]);
}

#[test]
fn the_future_is_small_and_can_be_shared() {
    fn size(future: &(impl Future + Send + Sync)) -> usize {
        size_of_val(future)
    }
    assert!(size(&with_a_large_body()) <= 32);
    assert_eq!(with_a_large_body().now_or_never(), Some(7));
}
