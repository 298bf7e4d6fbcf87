//! Helpers that add a step to the list.

use super::{ExplainStage, ExplainStep, StepState, Steps};
use crate::monitor::problem::ServingProblem;

impl Steps<'_> {
    /// Adds a step, and returns it so that the caller can name its object.
    pub(super) fn add(
        &mut self,
        stage: ExplainStage,
        state: StepState,
        text: impl Into<String>,
    ) -> &mut ExplainStep {
        self.list.push_mut(ExplainStep {
            stage,
            state,
            text: text.into(),
            object: None,
            file: None,
            repair: None,
        })
    }

    pub(super) fn add_rule(&mut self, text: impl Into<String>) {
        self.add(ExplainStage::Access, StepState::Works, text);
    }

    pub(super) fn add_about(&mut self, stage: ExplainStage, text: String, object: Option<String>) {
        self.add(stage, StepState::Works, text).object = object;
    }

    pub(super) fn add_problem(&mut self, stage: ExplainStage, problem: Option<ServingProblem>) {
        let Some(problem) = problem else { return };

        let files = &self.survey.configuration.inventory.files;
        let step = self.add(stage, problem.state.into(), problem.message);
        step.repair = Some(problem.repair);
        if let Some(object) = &problem.object {
            step.object = Some(object.to_string());
            step.file = files.path_of_object(object);
        }
    }
}
