"""The advice for a cluster that has never formed."""

from dataclasses import replace

from balsad.balsadm.survey.situations import situations
from balsad.balsadm.texts import Texts
from tests.kit.balsadm.surveys import CORRECTION, survey


def test_the_advice_names_the_settings_that_would_be_corrected():
    facts = replace(survey("new", "new", "new"), corrections=(CORRECTION,), is_unformed=True, are_copies_read=True)

    situation = situations(facts)[0]

    text = Texts("en")(f"situation.{situation.id.value}.{situation.facts['variant']}", **situation.facts)
    assert " listen-peer-urls," in text
    assert str(situation.command) == "balsadm recover --new-cluster"
