use proptest::prelude::*;
use proptest::sample::select;
use regex_automata::Input;
use regex_automata::hybrid::dfa::DFA;

use super::pool::{POOL_BYTES_MAX, RECENT_BYTES_MAX};
use super::*;
use crate::query::limit::BUDGET_STEPS_MAX;

/// Returns the result of a search; `None` if it needs more steps.
fn within(steps: usize, pattern: &str, text: &str) -> Option<bool> {
    let pattern = Pattern::new(pattern, &mut PatternUsage::new(true)).unwrap();
    let limit = Limit::new(&|| true);
    limit.metered(|| {
        limit.spend(BUDGET_STEPS_MAX.saturating_sub(steps));
        pattern.is_in(text, &mut pattern.states(&limit)?, &limit)
    })
}

/// Returns the result of the library's lazy DFA, and the steps that version 0.5 charges for it.
fn in_version_0_5(pattern: &str, text: &str) -> (bool, usize) {
    let nfa = automaton::compile(&syntax::parse(&syntax::translate(pattern).0).unwrap(), None).unwrap();
    let price = 16 + nfa.states().len() / 4;
    let config = DFA::config().cache_capacity(256 * 1024).skip_cache_capacity_check(true);
    let dfa = DFA::builder().configure(config).build_from_nfa(nfa).unwrap();
    let (mut cache, mut steps) = (dfa.create_cache(), price);
    let mut state = dfa.start_state_forward(&mut cache, &Input::new(text)).unwrap();
    for chunk in text.as_bytes().chunks(1024) {
        steps += 1 + chunk.len() / 8;
        for &byte in chunk {
            if state.is_tagged() {
                return (state.is_match(), steps);
            }
            steps += price * usize::from(dfa.next_state_untagged(&cache, state, byte).is_unknown());
            state = dfa.next_state(&mut cache, state, byte).unwrap();
        }
    }
    (state.is_match() || dfa.next_eoi_state(&mut cache, state).unwrap().is_match(), steps)
}

fn varied(alphabet: impl IntoIterator<Item = char>, length: usize) -> String {
    let (alphabet, mut random) = (Vec::from_iter(alphabet), vec![0; 2 * length]);
    blake3::Hasher::new().finalize_xof().fill(&mut random);
    let pick = |pair: &[u8]| alphabet[usize::from(u16::from_le_bytes([pair[0], pair[1]])) % alphabet.len()];
    random.chunks(2).map(pick).collect()
}

#[test]
fn ordinary_patterns_are_decided_in_any_alphabet() {
    for (alphabet, is_letter) in
        [('a'..='z', true), ('α'..='ω', true), ('一'..='龥', true), ('😀'..='🙏', false)]
    {
        for length in [80, 1_000, 64 * 1024] {
            let text = varied(alphabet.clone(), length);
            for (pattern, wanted) in [
                (r"^[\pL ]{1,100}$", is_letter && length <= 100),
                (r"(?i)^[\pL ]{1,100}$", is_letter && length <= 100),
                (r"[\pL ]{1,100}$", is_letter),
                (r"^[\pL\pN\pP ]*$", is_letter),
                ("^[^<>]*$", true),
                ("^[^<>]{1,1000}$", length <= 1_000),
                ("[^<>]{1,1000}$", true),
                (r"\pL{2,30}@\pL+", false),
                (r"(?i)\bvalves\b|βαλβίδα|阀门坏了", false),
            ] {
                let found = within(BUDGET_STEPS_MAX / 4, pattern, &text);
                assert_eq!(found, Some(wanted), "{pattern} in {length} of {alphabet:?}");
            }
        }
    }
}

#[test]
fn short_text_costs_little_under_a_large_pattern() {
    for pattern in [r"^[\pL ]{1,100}$", "^[^<>]{1,1000}$"] {
        assert_eq!(within(200, pattern, "Άννα Berg"), Some(true), "{pattern}");
    }
}

#[test]
fn search_continues_when_its_states_are_dropped() {
    for (letter, wanted) in [('a', true), ('b', false)] {
        let text = format!("x{}{letter}{}", varied('a'..='b', 30_000), "b".repeat(20));
        assert_eq!(within(BUDGET_STEPS_MAX, "^x[ab]*a[ab]{20}$", &text), Some(wanted));
    }
}

#[test]
fn empty_alternatives_count_as_work() {
    let pattern = format!("(?:{}x*){{100}}a[ab]{{20}}c", "|".repeat(300));
    assert_eq!(within(BUDGET_STEPS_MAX, &pattern, &varied('a'..='b', 2_000)), None);
}

#[test]
fn hyphen_after_a_class_is_a_hyphen() {
    for (text, wanted) in [("van-7.a", true), ("van,7", false)] {
        assert_eq!(within(BUDGET_STEPS_MAX, r"^[\w-.]+$", text), Some(wanted));
    }
}

fn patterns() -> impl Strategy<Value = String> {
    let atoms = r"a b k é ς 中 😀 ab αβ . (?s:.) \n \w \W \p{Greek} \p{Lu} [^a] [b-β] (?-u:[a-k]) \P{Any} [\x{D7FF}-\x{10FFFF}]
        ^ $ \b \B (?m:^) (?m:$) (?mR:^) (?mR:$) ()";
    select(Vec::from_iter(atoms.split_whitespace().map(str::to_owned))).prop_recursive(3, 16, 3, |part| {
        prop_oneof![
            prop::collection::vec(part.clone(), 2..5).prop_map(|parts| parts.concat()),
            (part.clone(), part.clone()).prop_map(|(one, other)| format!("({one}|{other})")),
            (part.clone(), select(&["*", "+", "?", "*?", "{2}", "{1,3}"][..]))
                .prop_map(|(part, count)| format!("({part}){count}")),
            part.prop_map(|part| format!("(?i:{part})")),
        ]
    })
}

proptest! {
    #[test]
    fn result_is_that_of_version_0_5_and_costs_hardly_more(
        pattern in patterns(),
        text in "[abK\u{212a}éÉαβσΣ中😀\u{80}\u{e000}\u{10ffff} \r\n]{0,24}",
    ) {
        let (wanted, steps) = in_version_0_5(&pattern, &text);
        // The start and the end of a text were free.
        prop_assert_eq!(within(steps + 16, &pattern, &text), Some(wanted));
    }
}

#[test]
fn costly_patterns_cost_no_more_than_in_version_0_5() {
    let words =
        Vec::from_iter(('一'..='龥').take(300).map(|first| format!("{first}{first}{first}"))).join("|");
    for (pattern, text) in [
        ("a[ab]{200}c", varied('a'..='b', 14_000)),
        ("a[ab]{10}c", varied('a'..='b', 200_000)),
        ("(a?){300}b", "a".repeat(1_000)),
        ("a{1,1000}b", "a".repeat(5_000)),
        (&words, varied(('一'..='龥').take(400), 800) + "丁丁丁"),
    ] {
        let (wanted, steps) = in_version_0_5(pattern, &text);
        assert_eq!(within(steps, pattern, &text), Some(wanted), "{pattern}");
    }
}

#[test]
fn rule_has_only_patterns_that_version_0_5_can_compile() {
    let new = |is_rule| Pattern::new(r"^\pL{1,1000}$", &mut PatternUsage::new(is_rule));
    assert!(new(false).is_ok());
    assert!(new(true).unwrap_err().contains("bytes of memory"));
}

fn large(number: usize) -> String {
    format!("{number}[acegikmoqsuwyACEGIKMOQSUWY]{{5000}}")
}

#[test]
fn full_pool_refuses_only_filters_with_new_large_patterns() {
    static POOL: LazyLock<PatternPool> = LazyLock::new(PatternPool::default);
    let new = |text: &str, is_rule| Pattern::from_pool(&POOL, text, &mut PatternUsage::new(is_rule));
    let of_rule = Arc::downgrade(&new(r"^\pL+$", true).unwrap().0);
    let open = Vec::from_iter((0..100).map_while(|number| new(&large(number), false).ok()));
    assert!(POOL.bytes() < POOL_BYTES_MAX + PATTERNS_BYTES_MAX);
    assert!(new(&large(100), false).unwrap_err().contains("open queries"));

    assert!(Arc::ptr_eq(&new(&large(0), false).unwrap().0, &open[0].0));
    assert!(Arc::ptr_eq(&of_rule.upgrade().unwrap(), &new(r"^\pL+$", true).unwrap().0));
    assert!(new(&large(100), true).is_ok());
    assert!(new(r"^[\pL .-]{1,200}$", false).is_ok());
    let mut used = PatternUsage::new(false);
    assert!((0..10).any(|_| Pattern::from_pool(&POOL, "a{1000}", &mut used).is_err()));

    drop(open);
    assert!(new(&large(100), false).is_ok());
}

#[test]
fn unused_patterns_of_many_callers_are_dropped() {
    static POOL: LazyLock<PatternPool> = LazyLock::new(PatternPool::default);
    for number in 0..10 {
        Pattern::from_pool(&POOL, &large(number), &mut PatternUsage::new(true)).unwrap();
    }
    assert!(POOL.bytes() <= RECENT_BYTES_MAX);
}
